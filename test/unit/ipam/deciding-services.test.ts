import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decidingServices } from '../../../src/ipam/deciding-services.ts';
import { ALLOCATED, type Service } from '../../../src/kube/types.ts';
import { allocatedMessage } from '../../../src/lib/allocated-message.ts';
import { pool, run, service } from './fixtures.ts';

const POOLS = [pool('lan', ['192.0.2.0/28'])];

function sharing(namespace: string, name: string, createdAt: number): Service {
  const ports = [{ protocol: 'TCP', port: createdAt }];
  return service(name, { namespace, createdAt, ports, annotations: { 'lbd.io/sharing-key': 'k' } });
}

/** The Services after the allocator has written their statuses. */
function allocated(services: readonly Service[]): readonly Service[] {
  const { allocations } = run(POOLS, services);
  return services.map((each) => {
    const allocation = allocations.find(({ service: key }) => key === each.key);
    assert.ok(allocation?.kind === 'assign' || allocation?.kind === 'settled');
    assert.deepEqual(allocation.addresses, ['192.0.2.0']);
    const message = allocatedMessage(allocation.addresses, allocation.sharingRecord);
    const ingress = allocation.addresses.map((ip) => ({ ip, hostname: undefined, ipMode: 'VIP' }));
    return {
      ...each,
      ingress,
      conditions: { [ALLOCATED]: { status: 'True', reason: 'Allocated', message } },
    };
  });
}

const deciding = (services: readonly Service[]) => decidingServices(services, 'v4').map(({ key }) => key);

test('the namespace that had a VIP first controls it, even when an older Service joins', () => {
  const joined = allocated([...allocated([sharing('shop', 'web', 50)]), sharing('guest', 'old', 10)]);
  assert.equal(
    joined[1]?.conditions?.[ALLOCATED]?.message,
    'The Service has 192.0.2.0 [ports TCP/10 (turn 2) (joined); sharing key k]',
  );
  assert.deepEqual(deciding(joined), ['shop/web']);
  const more = allocated(allocated([...joined, sharing('shop', 'dns', 60), sharing('guest', 'older', 5)]));
  assert.deepEqual(deciding(more), ['shop/web', 'shop/dns']);
  assert.deepEqual(deciding(allocated(more.slice(1))), ['shop/dns']);
});

test('without a record, the namespace of the oldest Service decides', () => {
  assert.deepEqual(deciding([sharing('b', 'x', 3), sharing('a', 'y', 2), sharing('a', 'z', 1)]), [
    'a/z',
    'a/y',
  ]);
});
