import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_RENAME_WAIT_MS } from '../../../src/ipam/key-renames.ts';
import { instant } from '../../../src/lib/time.ts';
import { pool, run } from './fixtures.ts';
import { HOST_POOL, ingressOf, TenantCluster, tcp } from './tenant-cluster.ts';

const [VIP, NEXT] = ['192.0.2.0', '192.0.2.1'];
const LAN = pool('lan', ['192.0.2.0/29', '2001:db8::10/126']);
const HALF_MS = MAX_RENAME_WAIT_MS / 2;
const NAMES = ['dns/a', 'dns/b', 'dns/c'];
const DUAL = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;
const keyed = (key: string, more = {}) => ({ annotations: { 'lbd.io/sharing-key': key, ...more } });
const vips = (cluster: TenantCluster) => NAMES.map((name) => cluster.has(name));
const waiting = (cluster: TenantCluster) => NAMES.filter((name) => /waits/.test(cluster.message(name)));

function sharing(change: object = keyed('old'), from = LAN): TenantCluster {
  const cluster = new TenantCluster([from]);
  cluster.input = { compat: ['metallb', 'kube-vip'] };
  for (const [index, name] of NAMES.entries()) cluster.apply(name, { ports: tcp(index + 1), ...change });
  return cluster.settle();
}

const renaming = () => sharing().apply('dns/a', keyed('new')).settle();

for (const [what, withKey] of Object.entries<(key: string) => object>({
  'one VIP': keyed,
  'both families': (key) => ({ ...keyed(key), ...DUAL }),
  'a requested address': (key) => keyed(key, { 'lbd.io/addresses': '192.0.2.5' }),
  "MetalLB's annotation": (key) => ({ annotations: { 'metallb.io/allow-shared-ip': key } }),
  'a key that the record truncates': (key) => keyed(`${key};]${'é'.repeat(99)}`),
}))
  test(`Services with ${what} rename their key one by one, in any order and across allocators`, () => {
    for (const order of [NAMES, NAMES.toReversed()]) {
      const cluster = sharing(withKey('old'));
      const shared = cluster.has('dns/a');
      assert.notEqual(shared, '');
      for (const name of order) {
        cluster.apply(name, withKey('new')).settle().restart().settle().newAllocator().settle();
        assert.deepEqual(vips(cluster), [shared, shared, shared]);
      }
      for (const name of NAMES) assert.match(cluster.message(name), /sharing key new\S*\]$/);
    }
  });

test('a Service waits for one that shares only the other VIP of its dual-stack neighbour', () => {
  const cluster = sharing({ ...keyed('old'), ...DUAL });
  cluster.apply('dns/b', { ipFamilies: ['IPv4'], ipFamilyPolicy: 'SingleStack' });
  cluster.apply('dns/c', { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' }).settle();
  for (const name of NAMES) cluster.apply(name, keyed('new')).settle();
  assert.deepEqual(vips(cluster), [`${VIP},2001:db8::10`, VIP, '2001:db8::10']);
});

test('a revert ends the wait, and a later rename waits again', () => {
  const cluster = renaming();
  assert.match(cluster.message('dns/a'), /sharing key old\]; .* waits up to 30 s for dns\/b/);
  assert.deepEqual(waiting(cluster.apply('dns/a', keyed('old')).settle().pass(MAX_RENAME_WAIT_MS)), []);
  assert.deepEqual(waiting(cluster.apply('dns/a', keyed('new')).settle()), ['dns/a']);
});

test('renamed Services leave together at the first deadline, which more renames do not extend', () => {
  const cluster = renaming().pass(HALF_MS);
  cluster.apply('dns/a', keyed('newer')).apply('dns/b', keyed('newer')).settle();
  assert.deepEqual(vips(cluster), [VIP, VIP, VIP]);
  assert.deepEqual(vips(cluster.pass(HALF_MS)), [NEXT, NEXT, VIP]);
});

test('a failed status write does not start the wait again', () => {
  const cluster = renaming().pass(HALF_MS);
  cluster.apply('dns/a', { ingress: ingressOf([NEXT, VIP]) }).plan(() => false);
  cluster.apply('dns/a', { ingress: ingressOf([VIP]) }).settle();
  assert.equal(cluster.pass(HALF_MS).has('dns/a'), NEXT);
});

test('only the allocator ends a wait, by the deadline that it noted before it had the Lease', () => {
  const services = [...renaming().services.values()];
  const first = run([LAN], services, {
    renameClock: { now: instant(0), deadlines: new Map(), mayExpire: false },
  });
  const at = (ms: number, mayExpire: boolean) => {
    const renameClock = { now: instant(ms), deadlines: first.renameDeadlines, mayExpire };
    const { allocations, validForMs } = run([LAN], services, { renameClock });
    return [allocations.find(({ service }) => service === 'dns/a')?.kind, validForMs];
  };
  assert.deepEqual(at(MAX_RENAME_WAIT_MS - 1, true), ['settled', 1]);
  assert.deepEqual(at(MAX_RENAME_WAIT_MS, true), ['assign', Number.POSITIVE_INFINITY]);
  assert.deepEqual(at(MAX_RENAME_WAIT_MS, false), ['settled', Number.POSITIVE_INFINITY]);
});

for (const [what, change] of Object.entries({
  'removes its key': { annotations: {} },
  "also adds another's port": { ...keyed('new'), ports: tcp(1, 3) },
  'also requests another address': keyed('new', { 'lbd.io/addresses': NEXT }),
}))
  test(`a Service that ${what} leaves at once, and another keeps waiting`, () => {
    const cluster = sharing().apply('dns/b', keyed('new')).settle();
    cluster.apply('dns/a', change).plan();
    assert.deepEqual(vips(cluster), [NEXT, VIP, VIP]);
    assert.doesNotMatch(cluster.message('dns/a'), /key old/);
    assert.deepEqual(waiting(cluster.settle()), ['dns/b']);
  });

test('when the others choose a different key, the Service that changed first leaves, even if it is the oldest', () => {
  const cluster = renaming().apply('dns/b', keyed('other')).apply('dns/c', keyed('other'));
  assert.deepEqual(vips(cluster.newAllocator().settle()), [NEXT, VIP, VIP]);
});

test('a waiting Service keeps its port against another that adds it', () => {
  assert.deepEqual(
    vips(
      renaming()
        .apply('dns/b', { ports: tcp(1) })
        .settle(),
    ),
    [VIP, NEXT, VIP],
  );
});

test('new Services with either key get their VIP after the rename', () => {
  const cluster = renaming().apply('dns/added', keyed('new')).apply('tenant/late', keyed('old')).settle();
  const added = () => [cluster.has('dns/added'), cluster.has('tenant/late')];
  assert.deepEqual(added(), ['', '']);
  for (const name of NAMES) cluster.apply(name, keyed('new')).settle();
  assert.deepEqual([...vips(cluster), ...added()], [VIP, VIP, VIP, VIP, NEXT]);
});

test('the new key neither admits nor delays another namespace, and its VIP attracts no renamed Service', () => {
  const cluster = renaming().apply('tenant/own', keyed('new'));
  cluster.apply('tenant/asks', keyed('new', { 'lbd.io/addresses': VIP })).settle();
  assert.deepEqual([cluster.has('tenant/own'), cluster.has('tenant/asks')], [NEXT, '']);
  for (const name of NAMES) cluster.apply(name, keyed('new')).settle();
  assert.deepEqual(vips(cluster), [VIP, VIP, VIP]);
});

test('a Service does not wait on a VIP that needs no key', () => {
  const byAddress = { 'kube-vip.io/loadbalancerIPs': VIP };
  for (const [from, more] of [
    [HOST_POOL, {}],
    [LAN, byAddress],
  ] as const) {
    const cluster = sharing(keyed('old', more), from).apply('dns/a', keyed('new', more)).settle();
    assert.deepEqual(waiting(cluster), []);
    assert.equal(cluster.has('dns/a'), cluster.has('dns/b'));
  }
});

const GUEST = 'other/guest';

/** An older Service of another namespace has joined the VIP. */
function withGuest(): TenantCluster {
  const cluster = new TenantCluster([LAN]).apply(GUEST, { type: 'ClusterIP', ...keyed('old') });
  for (const [index, name] of NAMES.entries())
    cluster.apply(name, { ports: tcp(index + 1), ...keyed('old') });
  return cluster.settle().apply(GUEST, { type: 'LoadBalancer' }).settle();
}

function renamingWithGuest(): TenantCluster {
  const cluster = withGuest();
  for (const name of NAMES) cluster.apply(name, keyed('new')).settle();
  return cluster;
}

const withGuestVip = (cluster: TenantCluster) => [...vips(cluster), cluster.has(GUEST)];

for (const interrupt of ['settle', 'restart', 'newAllocator'] as const) {
  test(`the namespace that had the VIP first keeps it when it renames a leaked key (${interrupt})`, () => {
    const cluster = renamingWithGuest()[interrupt]().settle();
    assert.match(cluster.message('dns/a'), /for other\/guest .* otherwise that Service leaves the VIP/);
    assert.deepEqual(withGuestVip(cluster.pass(MAX_RENAME_WAIT_MS)), [VIP, VIP, VIP, NEXT]);
  });

  for (const written of [['dns/a'], NAMES])
    test(`the guest leaves although ${written} recorded the new key before its write (${interrupt})`, () => {
      const cluster = renamingWithGuest().pass(MAX_RENAME_WAIT_MS, ({ key }) => written.includes(key));
      assert.deepEqual(withGuestVip(cluster[interrupt]().settle()), [VIP, VIP, VIP, NEXT]);
    });
}

test('a guest stays if it follows the rename, and leaves if it picks another key', () => {
  assert.deepEqual(withGuestVip(renamingWithGuest().apply(GUEST, keyed('new')).settle()), [
    VIP,
    VIP,
    VIP,
    VIP,
  ]);
  assert.deepEqual(withGuestVip(renamingWithGuest().apply(GUEST, keyed('guess')).settle()), [
    VIP,
    VIP,
    VIP,
    NEXT,
  ]);
});

test('a guest stays while the first namespace still uses the old key', () => {
  const cluster = withGuest().apply('dns/a', keyed('new')).settle();
  assert.match(cluster.message('dns/a'), /for dns\/b .* otherwise leaves the VIP/);
  assert.deepEqual(withGuestVip(cluster.pass(MAX_RENAME_WAIT_MS)), [NEXT, VIP, VIP, VIP]);
});

for (const [what, change, expected] of [
  ['removes its key keeps the VIP', { annotations: {} }, [VIP, NEXT]],
  ['requests another VIP leaves the guest alone', keyed('new', { 'lbd.io/addresses': NEXT }), [NEXT, VIP]],
  ["adds the guest's port leaves the VIP", { ports: tcp(80) }, [NEXT, VIP]],
] as const)
  test(`the only Service of the first namespace that ${what}`, () => {
    const cluster = withGuest().delete('dns/b').delete('dns/c').apply('dns/a', change).settle();
    assert.deepEqual([cluster.has('dns/a'), cluster.has(GUEST)], expected);
  });

test('a forged status does not evict a guest that the first namespace has left alone on the VIP', () => {
  const cluster = withGuest();
  const { conditions = {} } = cluster.services.values().find(({ name }) => name === 'a') ?? {};
  for (const name of NAMES) cluster.delete(name);
  cluster.settle().apply('third/forger', { ingress: ingressOf([VIP]), conditions });
  assert.equal(cluster.settle().has(GUEST), VIP);
});

test("a guest's rename does not shorten the time that the first namespace has for its own", () => {
  const cluster = withGuest().apply(GUEST, keyed('own')).settle().pass(HALF_MS);
  cluster.apply('dns/a', keyed('new')).settle().pass(HALF_MS);
  assert.deepEqual(withGuestVip(cluster), [VIP, VIP, VIP, NEXT]);
});
