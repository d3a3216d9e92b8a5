import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AllocationInput } from '../../../src/ipam/allocate.ts';
import type { ServiceKey } from '../../../src/kube/types.ts';
import { ip, pool, type ServiceChange } from './fixtures.ts';
import { HOST_POOL, ingressOf, OWN, TenantCluster, tcp } from './tenant-cluster.ts';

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

test("MetalLB's key joins no Service that does not request the address", () => {
  assert.deepEqual(vipsOf(withPair(cluster(), {})), ['192.0.2.1', '192.0.2.2']);
  const annotations = { [KEY]: 'logs' };
  const [first, second] = [
    { annotations, ports: tcp(1) },
    { annotations, ports: tcp(2) },
  ];
  const request = { loadBalancerIp: '192.0.2.1' };
  const requested = cluster().apply('a/one', { ...first, ...request });
  assert.deepEqual(vipsOf(requested.settle().apply('a/two', second).settle()), ['192.0.2.1', '192.0.2.2']);
  const site = cluster().apply('a/one', first).settle();
  assert.deepEqual(vipsOf(site.apply('a/two', { ...second, ...request }).settle()), ['192.0.2.1', '']);
  assert.match(site.message('a/two'), /only if all Services on a VIP request its address/);
  assert.deepEqual(vipsOf(site.apply('a/one', request).settle()), ['192.0.2.1', '192.0.2.1']);
});

test("MetalLB's key lets Services share the address that is reserved for both", () => {
  const vips = [ip('192.0.2.7')];
  const pools = [pool('lan', ['192.0.2.1-192.0.2.9'], true, { reserve: { 'a/one': vips, 'a/two': vips } })];
  assert.deepEqual(vipsOf(withPair(cluster({ pools }), {})), ['192.0.2.7', '192.0.2.7']);
});

test('Services that already share without a request keep their VIP, until an operator reassigns it', () => {
  const site = withPair(cluster(), { ingress: ingressOf(['192.0.2.5']) });
  assert.deepEqual(vipsOf(site.newAllocator().settle()), ['192.0.2.5', '192.0.2.5']);
  const renumbering = { old: new Set([ip('192.0.2.5')]), keepsOld: false };
  site.input = { compat: [], renumberings: new Map([['a/two' as ServiceKey, renumbering]]) };
  assert.deepEqual(vipsOf(site.settle()), ['192.0.2.5', '192.0.2.1']);
});

test("a chart's key, which anyone can read, lets no other namespace join a VIP", () => {
  const site = withPair(cluster(), { loadBalancerIp: '192.0.2.7' }, 'b/two');
  assert.deepEqual(vipsOf(site), ['192.0.2.7', '']);
  assert.match(site.message('b/two'), /between namespaces: set lbd\.io\/sharing-key/);
});

test('Services that share under the key follow an edit of their request together', () => {
  const site = withPair(cluster(), { loadBalancerIp: '192.0.2.7' });
  for (const key of ['a/one', 'a/two']) site.apply(key, { loadBalancerIp: '192.0.2.8' }).settle();
  assert.deepEqual(vipsOf(site), ['192.0.2.8', '192.0.2.8']);
});

const UNMET = [
  [ADDRESS, '10.9.9.9'],
  [ADDRESS, '198.51.100.1'],
  [ADDRESS, 'x'],
  [POOL, 'dmz'],
  [POOL, 'gone'],
  [POOL, ','],
  ['metallb.universe.tf/address-pool', 'dmz'],
  ['metallb.universe.tf/loadBalancerIPs', '198.51.100.1'],
] as const;

function withFullDmz(): TenantCluster {
  return cluster()
    .apply('a/first', { annotations: { [POOL]: 'dmz' } })
    .settle();
}

for (const [name, value] of UNMET) {
  const annotations = { [name]: value };

  test(`a new Service waits for ${name}: ${value}, and names the annotation`, () => {
    const site = withFullDmz().apply('a/web', { annotations }).settle();
    assert.equal(site.has('a/web'), '');
    assert.ok(site.message('a/web').includes(name), site.message('a/web'));
    assert.doesNotMatch(site.message('a/web'), /ignores/);
  });

  test(`a Service keeps another VIP despite ${name}: ${value}, and names the annotation once`, () => {
    const site = withFullDmz().apply('a/web', { annotations, ingress: ingressOf(['192.0.2.5']) });
    assert.equal(site.settle().delete('a/first').settle().has('a/web'), '192.0.2.5');
    assert.equal(site.message('a/web').split(name).length, 2, site.message('a/web'));
  });

  test(`a VIP follows its host or DHCP lease despite ${name}: ${value}`, () => {
    const old = ip('203.0.113.99');
    for (const cause of [{ why: "the host's address has changed" }, { first: OWN }]) {
      const renumbering = { old: new Set([old]), keepsOld: false, ...cause };
      const renumberings = new Map([['a/web' as ServiceKey, renumbering]]);
      const site = cluster({ pools: [HOST_POOL, ...POOLS], renumberings });
      site.apply('a/web', { annotations, ingress: ingressOf([old]) }).settle();
      assert.equal(site.has('a/web'), OWN);
    }
  });
}

test('a waiting Service gets its pool or address when that is free', () => {
  for (const annotations of [{ [POOL]: 'dmz' }, { [ADDRESS]: '198.51.100.1' }]) {
    const site = withFullDmz().apply('a/web', { annotations }).settle();
    assert.equal(site.delete('a/first').settle().has('a/web'), '198.51.100.1');
  }
});

test("the annotations go before a reservation, but after lbd's own and the field", () => {
  for (const [key, change, vip] of [
    ['a/reserved', { annotations: { [ADDRESS]: '192.0.2.3' } }, '192.0.2.3'],
    ['a/reserved', { annotations: { [POOL]: 'dmz' } }, '198.51.100.1'],
    ['a/web', { annotations: { [POOL]: 'gone', 'lbd.io/pool': 'dmz' } }, '198.51.100.1'],
    ['a/web', { annotations: { [ADDRESS]: 'x', 'lbd.io/addresses': '192.0.2.4' } }, '192.0.2.4'],
    ['a/web', { annotations: { [ADDRESS]: '192.0.2.3' }, loadBalancerIp: '192.0.2.7' }, '192.0.2.7'],
    ['a/web', { annotations: { [POOL]: 'dmz' }, loadBalancerIp: '192.0.2.7' }, ''],
  ] as const)
    assert.equal(cluster().apply(key, change).settle().has(key), vip, JSON.stringify(change));
});

test('a Service whose VIP has left its pool gets no second IP family from another pool', () => {
  const pools = [pool('public', ['2001:db8::/120']), pool('internal', ['fd00::/120'], false)];
  for (const [name, vips] of [
    ['internal', '10.9.9.9,fd00::'],
    ['gone', '10.9.9.9'],
  ] as const) {
    const site = cluster({ pools }).apply('a/web', {
      annotations: { [POOL]: name },
      ingress: ingressOf(['10.9.9.9']),
      ipFamilies: ['IPv4', 'IPv6'],
      ipFamilyPolicy: 'RequireDualStack',
    });
    assert.equal(site.settle().has('a/web'), vips);
  }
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
