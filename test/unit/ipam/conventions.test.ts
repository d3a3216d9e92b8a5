import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AllocationInput } from '../../../src/ipam/allocate.ts';
import { ip, pool, type ServiceChange } from './fixtures.ts';
import { TenantCluster, tcp } from './tenant-cluster.ts';

const KEY = 'metallb.universe.tf/allow-shared-ip';
const ADDRESS = 'metallb.io/loadBalancerIPs';
const POOL = 'metallb.io/address-pool';
const POOLS = [
  pool('lan', ['192.0.2.1-192.0.2.9']),
  pool('dmz', ['198.51.100.1'], false),
  pool('kept', ['203.0.113.1'], false, { reserve: { 'a/reserved': [ip('203.0.113.1')] } }),
];

function cluster(input: Partial<AllocationInput> = {}): TenantCluster {
  return Object.assign(new TenantCluster(POOLS), { input: { compat: [], ...input } });
}

function withPair(site: TenantCluster, change: ServiceChange, second = 'a/two'): TenantCluster {
  const shared = { annotations: { [KEY]: 'logs' }, ...change };
  return site
    .apply('a/one', { ...shared, ports: tcp(1) })
    .apply(second, { ...shared, ports: tcp(2) })
    .settle();
}

const vipsOf = (site: TenantCluster) => [...site.services.keys()].map((key) => site.has(key));

test("MetalLB's key lets Services share the address that they request", () => {
  for (const request of [
    { loadBalancerIp: '192.0.2.7' },
    { annotations: { [KEY]: 'logs', [ADDRESS]: '192.0.2.7' } },
  ]) {
    const site = withPair(cluster(), { ...request, externalTrafficPolicy: 'Local' });
    assert.deepEqual(vipsOf(site), ['192.0.2.7', '192.0.2.7']);
    assert.doesNotMatch(site.message('a/two'), /ignores/);
  }
});

test("without a request, only Cluster Services of one namespace share under MetalLB's key", () => {
  assert.deepEqual(vipsOf(withPair(cluster(), {})), ['192.0.2.1', '192.0.2.1']);
  assert.deepEqual(vipsOf(withPair(cluster(), {}, 'b/two')), ['192.0.2.1', '192.0.2.2']);
  assert.deepEqual(vipsOf(withPair(cluster(), { externalTrafficPolicy: 'Local' })), [
    '192.0.2.1',
    '192.0.2.2',
  ]);
});

test("a chart's key, which anyone can read, lets no other namespace join a VIP", () => {
  const site = withPair(cluster(), { loadBalancerIp: '192.0.2.7' }, 'b/two');
  assert.deepEqual(vipsOf(site), ['192.0.2.7', '']);
  assert.match(site.message('b/two'), /between namespaces: set lbd\.io\/sharing-key/);
});

test("Services that select other nodes get VIPs of their own despite MetalLB's key", () => {
  const site = cluster();
  for (const port of [1, 2, 3]) {
    const annotations = { [KEY]: 'logs', 'lbd.io/node-selector': `rack=${port % 2}` };
    site.apply(`a/s${port}`, { annotations, ports: tcp(port) }).settle();
  }
  assert.deepEqual(vipsOf(site), ['192.0.2.1', '192.0.2.2', '192.0.2.1']);
});

test('Services that share under the key follow an edit of their request together', () => {
  const site = withPair(cluster(), { loadBalancerIp: '192.0.2.7' });
  for (const key of ['a/one', 'a/two']) site.apply(key, { loadBalancerIp: '192.0.2.8' }).settle();
  assert.deepEqual(vipsOf(site), ['192.0.2.8', '192.0.2.8']);
});

test('a preference that lbd cannot grant gives way to the next, and the Service says so', () => {
  for (const [annotations, vip, hint] of [
    [{ [ADDRESS]: '10.9.9.9' }, '192.0.2.2', /requests 10\.9\.9\.9 \(not in any pool\)/],
    [{ [ADDRESS]: '192.0.2.1' }, '192.0.2.2', /requests 192\.0\.2\.1:/],
    [{ [ADDRESS]: 'x', [POOL]: 'dmz' }, '198.51.100.1', /not a list of IP addresses/],
    [{ [ADDRESS]: '192.0.2.7', [POOL]: 'gone' }, '192.0.2.7', /requests pool "gone" \(no such pool\)/],
  ] as const) {
    const site = cluster().apply('a/first', {}).settle().apply('a/web', { annotations }).settle();
    assert.equal(site.has('a/web'), vip);
    assert.match(site.message('a/web'), hint);
  }
});

test('a preferred address goes before the choice of an older Service, but after requests and reservations', () => {
  const annotations = { [ADDRESS]: '192.0.2.1' };
  const site = cluster()
    .apply('a/older', {})
    .apply('a/reserved', { annotations })
    .apply('a/requests', { annotations, loadBalancerIp: '192.0.2.7' })
    .apply('a/prefers', { annotations });
  site.settle();
  assert.equal(site.has('a/prefers'), '192.0.2.1');
  assert.equal(site.has('a/requests'), '192.0.2.7');
  assert.equal(site.has('a/reserved'), '203.0.113.1');
});

test('a pending Service names the sharing key that has no effect, but not its value', () => {
  const request = { loadBalancerIp: '192.0.2.7' };
  const cilium = withPair(cluster(), { ...request, annotations: { 'lbipam.cilium.io/sharing-key': 'logs' } });
  assert.match(
    cilium.message('a/two'),
    /in use by a\/one; lbd ignores lbipam\.cilium\.io\/sharing-key: use lbd/,
  );
  assert.doesNotMatch(cilium.message('a/two'), /logs/);
  const mixed = cluster()
    .apply('a/one', { ...request, annotations: { [KEY]: 'logs', 'lbd.io/sharing-key': 'mine' } })
    .apply('a/two', { ...request, annotations: { [KEY]: 'logs' }, ports: tcp(2) });
  assert.match(mixed.settle().message('a/two'), /lbd\.io\/sharing-key overrides metallb\.universe\.tf/);
});
