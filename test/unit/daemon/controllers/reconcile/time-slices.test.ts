import assert from 'node:assert/strict';
import { test } from 'node:test';
import { changeDetector } from '../../../../../src/daemon/controllers/reconcile/time-slices.ts';
import type { Service, ServiceKey } from '../../../../../src/kube/types.ts';
import { ListedMap } from '../../../../../src/lib/reuse/listed-map.ts';
import { service } from '../../../ipam/fixtures.ts';

const INTERRUPTED = { wasInterrupted: true };

function mapOf(...all: readonly Service[]): ListedMap<ServiceKey, Service> {
  const services = new ListedMap<ServiceKey, Service>();
  for (const each of all) services.set(each.key, each);
  return services;
}

test('changeDetector() reads no other Service while none has changed', () => {
  const web = service('web');
  const other = service('other');
  const services = mapOf(web).set(
    other.key,
    new Proxy(other, { get: () => assert.fail('read another Service') }),
  );
  assert.equal(changeDetector(() => services, INTERRUPTED)(web), false);
});

test('changeDetector() finds the Services that change or appear after its first answer', () => {
  const [web, other] = [service('web'), service('other')];
  const services = mapOf(web, other);
  const hasChanged = changeDetector(() => services, INTERRUPTED);
  assert.equal(hasChanged(web), false);
  const [edited, added] = [service('web', { resourceVersion: '2' }), service('added')];
  services.set(edited.key, edited).set(added.key, added);
  assert.deepEqual([edited, added, other].map(hasChanged), [true, true, false]);
});
