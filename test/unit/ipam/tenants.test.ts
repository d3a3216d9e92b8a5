import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FormerAddresses, MAX_FORMER_ENTRIES } from '../../../src/ipam/former-addresses.ts';
import { MAX_RENAME_WAIT_MS } from '../../../src/ipam/key-renames.ts';
import { MAX_SHAREABLE_VIPS } from '../../../src/ipam/sharing.ts';
import { ALLOCATED, type Service, type ServiceKey } from '../../../src/kube/types.ts';
import { ip, pool } from './fixtures.ts';
import { HOST_POOL, ingressOf, OWN, TenantCluster, tcp } from './tenant-cluster.ts';

/** Safety rule 14 by example. `tenant/old` is always the older Service, and `shop/web` has a shared VIP first. */

const VIP = '192.0.2.0';
const LAN = pool('lan', ['192.0.2.0/29']);
const keyed = (key: string) => ({ annotations: { 'lbd.io/sharing-key': key } });
const IGNORED = { annotations: { 'kube-vip.io/ignore': 'true' } };
const onlyOfShop = ({ namespace }: Service) => namespace === 'shop';

function sharing(ofHost: boolean): TenantCluster {
  const more = ofHost ? {} : keyed('k');
  return new TenantCluster([ofHost ? HOST_POOL : LAN])
    .apply('tenant/old', { ports: tcp(8_000), ...more, type: 'ClusterIP' })
    .apply('shop/web', { ports: tcp(443), ...more })
    .settle()
    .apply('tenant/old', { type: 'LoadBalancer' })
    .settle();
}

const both = (cluster: TenantCluster) => [cluster.has('shop/web'), cluster.has('tenant/old')];

for (const [when, interrupt] of [
  ['while lbd runs', (cluster) => cluster],
  ['before a restart', (cluster) => cluster.restart()],
  ['before a new host becomes the allocator', (cluster) => cluster.newAllocator()],
] as const satisfies readonly (readonly [string, (cluster: TenantCluster) => TenantCluster])[]) {
  test(`a Service that adds the port of another ${when} loses the host's address`, () => {
    const cluster = interrupt(sharing(true).apply('tenant/old', { ports: tcp(8_000, 443) })).settle();
    assert.deepEqual(both(cluster), [OWN, '']);
    assert.match(cluster.message('tenant/old'), /its port TCP\/443 is used by shop\/web/);
    assert.equal(cluster.message('shop/web'), `The Service has ${OWN} [ports TCP/443]`);
  });

  for (const [what, change] of [
    ['adds the port of another', { ports: tcp(443) }],
    ['changes its sharing key', keyed('l')],
    ['removes its sharing key', { annotations: {} }],
  ] as const)
    test(`a Service that ${what} ${when} leaves the shared VIP`, () => {
      const cluster = interrupt(sharing(false).apply('tenant/old', change)).settle();
      if (what === 'changes its sharing key') cluster.pass(MAX_RENAME_WAIT_MS);
      assert.deepEqual(both(cluster), [VIP, '192.0.2.1']);
    });
}

test('a Service keeps its port although it has added a free one at the same time', () => {
  const cluster = sharing(true).apply('shop/web', { ports: tcp(443, 444) });
  cluster
    .apply('tenant/old', { ports: tcp(443) })
    .newAllocator()
    .settle();
  assert.deepEqual(both(cluster), [OWN, '']);
});

test('Services keep their VIP when they swap their ports or rename their key together', () => {
  const cluster = sharing(false).apply('shop/web', { ports: tcp(8_000), ...keyed('l') });
  cluster.apply('tenant/old', { ports: tcp(443), ...keyed('l') }).settle();
  assert.deepEqual(both(cluster), [VIP, VIP]);
  assert.equal(cluster.message('shop/web'), `The Service has ${VIP} [ports TCP/8000; sharing key l]`);
});

test('a finalizer does not let a Service keep a port that it took', () => {
  const cluster = sharing(true).apply('tenant/old', { deleting: true, ports: tcp(443) });
  assert.deepEqual(both(cluster.settle().newAllocator().settle()), [OWN, '']);
});

test('a port is free for a new Service once the status of its former holder records that', () => {
  const cluster = sharing(true).apply('tenant/old', { ports: tcp(8_001) });
  cluster.apply('shop/new', { ports: tcp(8_000) }).settle(onlyOfShop);
  assert.equal(cluster.has('shop/new'), '');
  assert.equal(cluster.settle().has('shop/new'), OWN);
});

test('statuses of an older lbd get their grants, and no Service moves', () => {
  const cluster = sharing(false);
  const conditions = {
    [ALLOCATED]: { status: 'True', reason: 'Allocated', message: `The Service has ${VIP}` },
  } as const;
  cluster.apply('tenant/old', { conditions }).apply('shop/web', { conditions }).newAllocator().settle();
  assert.deepEqual(both(cluster), [VIP, VIP]);
  assert.match(cluster.message('shop/web'), /\[ports TCP\/443; sharing key k\]$/);
});

test('a forged grant takes no port while the allocator runs', () => {
  const message = `The Service has ${OWN} [ports TCP/443]`;
  const conditions = { [ALLOCATED]: { status: 'True', reason: 'HostAddress', message } } as const;
  assert.deepEqual(
    both(
      sharing(true)
        .apply('tenant/old', { conditions, ports: tcp(443) })
        .settle(),
    ),
    [OWN, ''],
  );
});

test("a Service keeps its port on the host's new address, whoever else wants it there", () => {
  const old = ip('203.0.113.6');
  const cluster = sharing(true);
  for (const key of ['shop/web', 'tenant/old'])
    cluster.apply(key, { ingress: ingressOf([old]), ports: tcp(443) });
  cluster.apply('tenant/named', { ports: tcp(443), annotations: { 'lbd.io/addresses': OWN } });
  const renumbering = { old: new Set([old]), keepsOld: false };
  cluster.input = {
    hostVips: { isHostVip: () => true, availabilityOf: () => ({ kind: 'usable' }) },
    renumberings: new Map(['shop/web', 'tenant/old'].map((key) => [key as ServiceKey, renumbering])),
  };
  cluster.newAllocator().plan();
  assert.deepEqual([...both(cluster), cluster.has('tenant/named')], [OWN, '', '']);
});

test('an emptied status is not restored for a Service that has added a port that the host uses', () => {
  const cluster = sharing(true).apply('tenant/old', { ingress: [], ports: tcp(6_443) });
  const isOffending = ({ ports, ingress }: Service) => ingress.length > 0 && ports[0]?.port === 6_443;
  cluster.input = {
    lateConflictOf: (service) => (isOffending(service) ? 'is reserved for the API server' : undefined),
  };
  cluster.plan();
  assert(!cluster.allocations.some((each) => 'isRestored' in each));
});

test("a Service that lbd does not handle blocks only its own ports of the host's address", () => {
  const cluster = sharing(true).apply('tenant/old', IGNORED);
  cluster
    .apply('shop/free', { ports: tcp(80) })
    .apply('shop/clash', { ports: tcp(8_000) })
    .settle();
  assert.deepEqual([cluster.has('shop/free'), cluster.has('shop/clash')], [OWN, '']);
  assert.doesNotMatch(cluster.message('shop/web'), /tenant/);
  assert.match(
    cluster
      .apply('tenant/old', { ports: tcp(443) })
      .settle()
      .message('shop/web'),
    /status of tenant\/old/,
  );
});

test('VIPs of Services that lbd does not handle count for the quota', () => {
  const cluster = new TenantCluster([{ ...LAN, rules: { maxPerNamespace: 1 } }])
    .apply('tenant/a', {})
    .settle();
  cluster.apply('tenant/a', IGNORED).apply('tenant/b', {}).settle();
  assert.match(cluster.message('tenant/b'), /max_per_namespace is 1/);
});

test('keep_released keeps only the last max_per_namespace VIPs of a namespace', () => {
  const rules = { maxPerNamespace: 1, keepReleasedMs: 3_600_000 };
  const cluster = new TenantCluster([pool('lan', ['192.0.2.0/31'], true, rules)]);
  for (const name of ['tenant/a', 'tenant/b']) cluster.apply(name, {}).settle().delete(name).settle();
  cluster.apply('shop/web', {}).apply('crm/web', {}).settle();
  assert.deepEqual([cluster.has('shop/web'), cluster.has('crm/web')], ['192.0.2.0', '']);
});

test('a shared VIP that is still in use does not push out a VIP that keep_released holds', () => {
  const rules = { maxPerNamespace: 1, keepReleasedMs: 3_600_000 };
  const cluster = new TenantCluster([pool('lan', ['192.0.2.0/31'], true, rules)]);
  cluster.apply('tenant/old', {}).settle().delete('tenant/old').settle();
  cluster
    .apply('tenant/web', keyed('k'))
    .apply('tenant/dns', { ...keyed('k'), ports: tcp(53) })
    .settle();
  cluster.delete('tenant/dns').settle().apply('shop/web', {}).settle();
  assert.deepEqual([cluster.has('tenant/web'), cluster.has('shop/web')], ['192.0.2.1', '']);
});

test('no refusal or explanation shows a sharing key', () => {
  const cluster = new TenantCluster([LAN]).apply('shop/web', keyed('secret')).settle();
  const annotations = { 'lbd.io/sharing-key': 'guess', 'lbd.io/addresses': VIP };
  cluster.apply('tenant/spy', { annotations }).apply('shop/typo', { annotations }).settle();
  assert.match(cluster.message('tenant/spy'), /in use by shop\/web, which does not have this sharing key$/);
  cluster.apply('shop/clash', { annotations: { ...annotations, 'lbd.io/sharing-key': 'secret' } });
  cluster.apply('shop/dns', { ...keyed('secret'), ports: tcp(53) }).plan();
  assert.match(cluster.message('shop/clash'), /its port TCP\/80 is used by shop\/web$/);
  const texts = JSON.stringify(cluster.allocations, (name, value) => (name === 'sharingRecord' ? '' : value));
  assert.doesNotMatch(texts, /secret|guess/);
});

test("a refusal escapes the control characters in a tenant's text", () => {
  const cluster = new TenantCluster([LAN]);
  for (const name of ['pool', 'addresses', 'node-selector', 'prefer-nodes', 'spread'])
    cluster.apply(`tenant/${name}`, { annotations: { [`lbd.io/${name}`]: 'a\u009b31m\u202eb' } });
  cluster.settle();
  assert.match(cluster.message('tenant/pool'), /"a\\u009b31m\\u202eb"/);
  assert.doesNotMatch(JSON.stringify(cluster.allocations), /[\u009b\u202e]/);
});

test('with share = "namespace", other namespaces\' VIPs with the same key do not prevent sharing', () => {
  const cluster = new TenantCluster([pool('lan', ['192.0.2.0/24'], true, { share: 'namespace' })]);
  for (let index = 0; index < MAX_SHAREABLE_VIPS; index++) cluster.apply(`tenant/s${index}`, keyed('k'));
  cluster
    .apply('shop/a', keyed('k'))
    .apply('shop/b', { ...keyed('k'), ports: tcp(81) })
    .settle();
  assert.deepEqual([cluster.has('shop/a'), cluster.has('shop/b')], ['192.0.2.64', '192.0.2.64']);
});

test('the history of former VIPs evicts entries of the namespace that has the most', () => {
  const entry = (key: string, index: number) => ({
    service: key as ServiceKey,
    uid: undefined,
    addresses: [ip(`10.0.${index >> 8}.${index & 255}`)],
  });
  const flood = Array.from({ length: MAX_FORMER_ENTRIES - 1 }, (_, index) =>
    entry(`tenant/s${index}`, index + 1),
  );
  const former = new FormerAddresses([entry('shop/web', 0), ...flood]);
  const { allocations, services } = new TenantCluster([LAN]).apply('tenant/last', {}).settle();
  former.learn(allocations, services);
  const known = ['shop/web', 'tenant/s0', 'tenant/last'].map(
    (key) => former.of(key as ServiceKey) !== undefined,
  );
  assert.deepEqual(known, [true, false, true]);
});

test('a Service that adds a port also loses when the port lists are too long for the records', () => {
  const many = (first: number) => tcp(...Array.from({ length: 120 }, (_, index) => first + 2 * index));
  const dns = { protocol: 'UDP', port: 53 } as const;
  const cluster = new TenantCluster([HOST_POOL])
    .apply('tenant/old', { ports: many(11_000) })
    .apply('shop/web', { ports: [...many(12_000), dns] })
    .settle();
  cluster
    .apply('tenant/old', { ports: [...many(11_000), dns] })
    .restart()
    .settle();
  assert.deepEqual(both(cluster), [OWN, '']);
});

test('a condition escapes control characters from any source', () => {
  const cluster = new TenantCluster([LAN]).apply('shop/web', { annotations: { 'lbd.io/addresses': VIP } });
  cluster.input = { availabilityOf: () => ({ kind: 'blocked', reason: 'a\u202e' }) };
  assert.match(cluster.settle().message('shop/web'), /a\\u\{202e\}/);
});
