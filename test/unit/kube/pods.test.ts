import assert from 'node:assert/strict';
import { test } from 'node:test';
import { podItem, podOwners } from '../../../src/kube/pods.ts';

const IP = '10.244.1.2';

function pod(namespace: string, { metadata = {}, spec = {}, status = {} } = {}): object {
  return {
    metadata: { namespace, name: 'a', resourceVersion: '7', ...metadata },
    spec: { containers: [{ env: [{ name: 'PASSWORD', value: 'secret' }] }], ...spec },
    status: { phase: 'Running', podIPs: [{ ip: IP }], ...status },
  };
}

function owner(...raws: readonly object[]): string | undefined {
  return [...podOwners(raws.flatMap((raw) => podItem(raw)?.value ?? [])).values()][0];
}

test('podItem() keeps only the namespace and the IPs, and accepts any input', () => {
  const podIPs = [{ ip: IP }, { ip: 'FD24:0::2' }, { ip: '10.244.1.3' }];
  assert.deepEqual(podItem(pod('shop', { status: { podIPs } })), {
    key: 'shop/a',
    resourceVersion: '7',
    value: { namespace: 'shop', ips: [IP, 'fd24::2'], isDeleting: false },
  });
  for (const raw of [null, 7, {}, { metadata: { name: 'a' } }]) assert.equal(podItem(raw), undefined);
  for (const bad of ['many', [null], [{ ip: 'none' }]])
    assert.equal(podItem(pod('shop', { status: { podIPs: bad } }))?.value, undefined);
});

test('a Pod has its IP from its init containers to the end of its grace period, unless that is the IP of the node', () => {
  assert.equal(owner(pod('shop', { status: { phase: 'Pending' } })), 'shop');
  assert.equal(owner(pod('shop', { metadata: { deletionTimestamp: '2026-01-01T00:00:00Z' } })), 'shop');
  assert.equal(owner(pod('shop', { spec: { hostNetwork: true } })), undefined);
  for (const phase of ['Succeeded', 'Failed'])
    assert.equal(owner(pod('shop', { status: { phase } })), undefined);
});

test('a reused IP belongs to the running Pod, and to no namespace while two list it', () => {
  const finished = pod('old', { status: { phase: 'Succeeded' } });
  const deleted = pod('old', { metadata: { deletionTimestamp: '2026-01-01T00:00:00Z' } });
  for (const former of [finished, deleted]) {
    assert.equal(owner(former, pod('shop')), 'shop');
    assert.equal(owner(pod('shop'), former), 'shop');
  }
  assert.equal(owner(pod('old'), pod('shop')), undefined);
  assert.equal(owner(pod('shop'), pod('shop', { metadata: { name: 'b' } })), 'shop');
});
