import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_RENAME_WAIT_MS } from '../../../src/ipam/key-renames.ts';
import type { Service } from '../../../src/kube/types.ts';
import { fc, runs } from '../fast-check.ts';
import { ip, pool, type ServiceChange } from './fixtures.ts';
import { HOST_POOL, ingressOf, OWN, TenantCluster, tcp } from './tenant-cluster.ts';

/** Safety rule 14 in the allocation: whatever the namespace `tenant` does, the others keep their VIPs and get their share. */

const QUOTA = 2;
const RULES = { maxPerNamespace: QUOTA, keepReleasedMs: 3_600_000 };
const POOLS = [
  HOST_POOL,
  pool('open', ['192.0.2.0/30']),
  // The tenant can hold, release and name in externalIPs one quota each. One quota is left.
  pool('fair', ['198.51.100.0/29'], true, { ...RULES, share: 'namespace' }),
  pool('closed', ['198.51.100.8/31'], true, { namespaces: ['other'] }),
];
const FAIR = Array.from({ length: 8 }, (_, index) => `198.51.100.${index}`);
const ADDRESSES = [OWN, '192.0.2.0', '192.0.2.1', ...FAIR, '198.51.100.8', '198.51.100.9'];

// Few names, ports and keys, so that they often collide.
const ports = fc.subarray([80, 443, 444], { minLength: 1, maxLength: 2 }).map((numbers) => tcp(...numbers));
const address = fc.constantFrom(...ADDRESSES);
const key = fc.constantFrom({}, { 'lbd.io/sharing-key': 'k' }, { 'lbd.io/sharing-key': 'l' });
const tenantService = fc.constantFrom('tenant/a', 'tenant/b', 'tenant/c');

type Step = (cluster: TenantCluster) => unknown;

/** With a text, for the counterexample. */
function step(text: string, act: Step): Step {
  return Object.assign(act, { [fc.toStringMethod]: () => text });
}

const apply = (name: string, change: ServiceChange) =>
  step(`apply ${name} ${JSON.stringify(change)}`, (cluster) => cluster.apply(name, change));

function edits(pools: readonly string[]): fc.Arbitrary<Step> {
  const wish = fc.oneof(
    { weight: 6, arbitrary: fc.constant({}) },
    address.map((one) => ({ 'lbd.io/addresses': one })),
    address.map((one) => ({ 'kube-vip.io/loadbalancerIPs': one })),
    fc.constant({ 'kube-vip.io/ignore': 'true' }),
  );
  const annotations = fc
    .tuple(fc.constantFrom(...pools), key, wish)
    .map(([name, ...more]) => Object.assign({ 'lbd.io/pool': name }, ...more));
  const change = fc.oneof(
    { weight: 4, arbitrary: fc.record({ ports }) },
    { weight: 4, arbitrary: fc.record({ annotations }) },
    { weight: 4, arbitrary: fc.record({ ports, annotations }) },
    fc.subarray(ADDRESSES).map((all) => ({ externalIps: all.map(ip) })),
    fc.constant({ deleting: true }),
  );
  return fc.oneof(
    { weight: 10, arbitrary: fc.tuple(tenantService, change).map(([name, one]) => apply(name, one)) },
    tenantService.map((name) => step(`delete ${name}`, (cluster) => cluster.delete(name))),
  );
}

/** Another namespace creates a Service, which it never changes. */
function creations(pools: readonly string[], keys: fc.Arbitrary<object>): fc.Arbitrary<Step> {
  return fc.tuple(fc.constantFrom(...pools), keys, ports).map(([name, more, own]) => {
    const change = { ports: own, annotations: { 'lbd.io/pool': name, ...more } };
    return step(`create ${JSON.stringify(change)}`, (cluster) => {
      cluster.apply(`other/s${cluster.services.keys().filter(isOther).toArray().length}`, change);
    });
  });
}

const isOther = (name: string) => name.startsWith('other/');
const settle = step('settle', (cluster) => cluster.settle());
const restart = step('restart', (cluster) => cluster.restart());
/** Edits between two of these happen while lbd is stopped. A tenant that edits fast enough makes the writes of its statuses fail. */
const planning = fc.constantFrom(
  settle,
  step('let renames expire', (cluster) => cluster.pass(MAX_RENAME_WAIT_MS)),
  step('plan once', (cluster) => cluster.plan()),
  step('settle the others', (cluster) => cluster.settle((each) => isOther(each.key))),
);
const restarts = fc.constantFrom(
  restart,
  step('new allocator', (cluster) => cluster.newAllocator()),
);

function steps(...kinds: readonly (readonly [number, fc.Arbitrary<Step>])[]) {
  const one = fc.oneof(...kinds.map(([weight, arbitrary]) => ({ weight, arbitrary })));
  return fc.array(one, { maxLength: 40, size: 'max' });
}

/** The Services that joined a VIP of the tenant, where one of the tenant's no longer shares on their terms. */
function unwelcomeGuests(cluster: TenantCluster): readonly string[] {
  const all = [...cluster.services.values()];
  const shares = ({ annotations }: Service, guest: Service) =>
    ['lbd.io/sharing-key', 'kube-vip.io/loadbalancerIPs'].every((name) =>
      [undefined, annotations[name]].includes(guest.annotations[name]),
    );
  return all
    .filter((guest) => cluster.message(guest.key).includes('(joined)'))
    .filter((guest) =>
      all.some(
        (each) =>
          !isOther(each.key) && cluster.has(each.key) === cluster.has(guest.key) && !shares(each, guest),
      ),
    )
    .map((guest) => guest.key);
}

/** Fails as soon as a Service of the other namespace loses or changes its VIP, unless it was a guest and the key has changed. */
function play(all: readonly Step[]): TenantCluster {
  const cluster = new TenantCluster(POOLS);
  const given = new Map<string, string>();
  for (const each of [...all, settle]) {
    const unwelcome = unwelcomeGuests(cluster);
    each(cluster);
    for (const name of unwelcome) given.delete(name);
    for (const name of cluster.services.keys().filter(isOther)) {
      const has = cluster.has(name);
      assert.equal(has, given.get(name) ?? has, `${name}: ${cluster.message(name)}`);
      if (has !== '') given.set(name, has);
    }
  }
  return cluster;
}

test('no edits and restarts take a VIP from another namespace that shares it without a key', async () => {
  const requests = (...names: readonly string[]) =>
    fc
      .tuple(fc.constantFrom(...names), fc.constantFrom('192.0.2.0', '192.0.2.1'), key)
      .map(([name, one, more]) => ({ [name]: one, ...more }));
  const annotations = fc.oneof(key, {
    weight: 5,
    arbitrary: requests('kube-vip.io/loadbalancerIPs', 'lbd.io/addresses'),
  });
  const change = fc.record({ annotations, ports }, { requiredKeys: ['annotations'] });
  const conversions = fc.tuple(tenantService, change).map(([name, one]) => apply(name, one));
  const others = creations(['open'], requests('kube-vip.io/loadbalancerIPs'));
  await fc.assert(
    fc.property(steps([5, conversions], [2, others], [4, planning], [1, restarts]), (all) => void play(all)),
    { numRuns: runs(500) },
  );
});

for (const pools of [['host'], ['open'], ['host', 'open', 'fair', 'closed']])
  test(`no edits and restarts take a VIP from another namespace, in the pools ${pools.join(', ')}`, async () => {
    const sequences = steps([5, edits(pools)], [2, creations(pools, key)], [4, planning], [1, restarts]);
    await fc.assert(
      fc.property(sequences, (all) => void play(all)),
      { numRuns: runs(1_500) },
    );
  });

test('whatever one namespace does, another gets its full quota and all of its dedicated pool', async () => {
  const churn = fc.nat(9).map((index) =>
    step(`create and delete ${index}`, (cluster) => {
      const name = `tenant/brief${index}`;
      cluster
        .apply(name, { annotations: { 'lbd.io/pool': 'fair' } })
        .settle()
        .delete(name);
    }),
  );
  const sequences = steps(
    [6, edits(['fair', 'fair', 'closed'])],
    [3, churn],
    [4, fc.constant(settle)],
    [1, restarts],
  );
  await fc.assert(
    fc.property(sequences, (all) => {
      const cluster = play(all);
      const isOfFair = ({ ip: text = '' }: Service['ingress'][number]) => FAIR.includes(text);
      const held = cluster.services.values().flatMap(({ ingress }) => ingress.filter(isOfFair));
      assert(new Set(held.map((each) => each.ip)).size <= QUOTA);
      const wanted = ['fair', 'fair', 'closed', 'closed'];
      for (const [index, name] of wanted.entries())
        cluster.apply(`other/s${index}`, { annotations: { 'lbd.io/pool': name } });
      cluster.settle();
      for (const index of wanted.keys())
        assert(cluster.has(`other/s${index}`), cluster.message(`other/s${index}`));
    }),
    { numRuns: runs(1_500) },
  );
});

test('a forged status cannot take an unshared VIP while the allocator remembers its Service', async () => {
  const pools = ['open', 'closed'];
  const forgeries = fc.tuple(tenantService, address).map(([name, one]) =>
    step(`forge ${name} ${one}`, (cluster) => {
      // Once lbd has seen the others with their VIPs.
      cluster.settle();
      const allocated = { status: 'True', reason: 'Allocated', message: `The Service has ${one}` } as const;
      cluster.apply(name, { ingress: ingressOf([one]), conditions: { 'lbd.io/Allocated': allocated } });
    }),
  );
  const others = creations(pools, fc.constant({}));
  const sequences = steps(
    [2, edits(pools)],
    [3, forgeries],
    [2, others],
    [2, fc.constantFrom(settle, restart)],
  );
  await fc.assert(
    fc.property(sequences, (all) => void play(all)),
    { numRuns: runs(500) },
  );
});
