import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PoolConfig } from '../../../src/config/types.ts';
import type { AllocationResult } from '../../../src/ipam/allocate.ts';
import { FormerAddresses } from '../../../src/ipam/former-addresses.ts';
import type { AddressAvailability, Allocation } from '../../../src/ipam/types.ts';
import type { Service } from '../../../src/kube/types.ts';
import { type Ip, parseIp, rangeContains } from '../../../src/lib/ip.ts';
import { fc, runs } from '../fast-check.ts';
import { applied, pool, run, service } from './fixtures.ts';

// Use small pools, few names and few ports, so that collisions are frequent.
const POOLS = [
  pool('a', ['192.0.2.4-192.0.2.7', '2001:db8::/126', '192.0.2.0/31']),
  pool('named', ['198.51.100.0/30'], false),
  pool('v6', ['2001:db8:6::/125']),
];
const ADDRESSES = [
  ...['192.0.2.0', '192.0.2.1', '192.0.2.4', '192.0.2.7', '198.51.100.1', '10.9.9.9', '127.0.0.1', 'x'],
  ...['2001:db8::', '2001:db8::3', '2001:DB8:6::7', 'ff02::1'],
];

const address = fc.constantFrom(...ADDRESSES);
const optional = <T>(value: fc.Arbitrary<T>) => fc.option(value, { nil: undefined, freq: 2 });

const annotations = fc
  .record({
    'lbd.io/pool': optional(fc.constantFrom('a', 'named', 'v6', 'nope')),
    'lbd.io/addresses': optional(
      fc.oneof(
        address,
        fc.tuple(address, address).map((pair) => pair.join(',')),
      ),
    ),
    'lbd.io/sharing-key': optional(fc.constantFrom('k', 'l')),
  })
  .map((record): Record<string, string> => JSON.parse(JSON.stringify(record)));

const wishes = fc.record({
  annotations,
  loadBalancerIp: fc.option(address, { nil: undefined, freq: 5 }),
  ports: fc.uniqueArray(
    fc.record({ protocol: fc.constantFrom('TCP', 'UDP'), port: fc.constantFrom(53, 80, 443) }),
    { minLength: 1, maxLength: 2, selector: ({ protocol, port }) => protocol + port },
  ),
  ipFamilies: fc.constantFrom<Service['ipFamilies'][]>(
    ['IPv4'],
    ['IPv6'],
    ['IPv4', 'IPv6'],
    ['IPv6', 'IPv4'],
  ),
  ipFamilyPolicy: fc.constantFrom<Service['ipFamilyPolicy'][]>(
    'SingleStack',
    'PreferDualStack',
    'RequireDualStack',
  ),
});

const anyService = fc.record({
  wishes,
  createdAt: fc.integer({ min: 0, max: 5 }),
  deleting: fc.boolean(),
  type: fc.constantFrom('LoadBalancer', 'LoadBalancer', 'LoadBalancer', 'ClusterIP'),
  loadBalancerClass: fc.constantFrom(undefined, undefined, undefined, 'other'),
  status: fc.oneof(fc.constant([]), fc.array(address, { maxLength: 3 })),
});

const snapshot = fc
  .array(anyService, { maxLength: 14 })
  .map((drafts) =>
    drafts.map(({ wishes: asked, ...rest }, index) => service(`s${index}`, { ...asked, ...rest })),
  );

/** A fixed probe result for each address, derived from a seed. */
const verdicts = fc.array(fc.constantFrom<AddressAvailability['kind'][]>('usable', 'unknown', 'blocked'), {
  minLength: 7,
  maxLength: 7,
});

function opinion(kinds: readonly AddressAvailability['kind'][]): (ip: Ip) => AddressAvailability {
  return (ip) => {
    const kind = kinds[[...ip].reduce((sum, character) => sum + character.charCodeAt(0), 0) % kinds.length];
    return kind === 'blocked' ? { kind, reason: 'busy' } : { kind: kind ?? 'usable' };
  };
}

function given(allocation: Allocation): readonly Ip[] {
  return 'addresses' in allocation && allocation.kind !== 'release' ? allocation.addresses : [];
}

/** Addresses that a run newly assigns. */
function fresh(allocation: Allocation): readonly Ip[] {
  if (allocation.kind !== 'assign' && allocation.kind !== 'probing') return [];
  return allocation.addresses.filter((ip) => !allocation.current.includes(ip));
}

function assertNobodyCollides(services: readonly Service[], result: AllocationResult): void {
  const byKey = new Map(services.map((each) => [each.key, each]));
  const holders = new Map<Ip, Service[]>();
  for (const allocation of result.allocations) {
    const holder = byKey.get(allocation.service);
    assert(holder !== undefined);
    for (const ip of given(allocation)) {
      for (const other of holders.get(ip) ?? []) assertMayShare(holder, other, ip);
      holders.set(ip, [...(holders.get(ip) ?? []), holder]);
    }
  }
}

function assertMayShare(left: Service, right: Service, ip: Ip): void {
  const key = left.annotations['lbd.io/sharing-key'];
  assert(key !== undefined, `${left.key} and ${right.key} both have ${ip} without a key`);
  assert.equal(key, right.annotations['lbd.io/sharing-key']);
  const ports = (each: Service) => new Set(each.ports.map(({ protocol, port }) => `${protocol}/${port}`));
  assert.equal(ports(left).intersection(ports(right)).size, 0, `ports of ${left.key} and ${right.key} clash`);
}

function assertFreshIsFit(
  pools: readonly PoolConfig[],
  result: AllocationResult,
  services: readonly Service[],
  verdict: (ip: Ip) => AddressAvailability,
): void {
  const inStatus = new Set(services.flatMap((each) => each.ingress.map((entry) => parseIp(entry.ip ?? ''))));
  for (const allocation of result.allocations) {
    for (const ip of fresh(allocation)) {
      assert(
        pools.some((each) => each.ranges.some((range) => rangeContains(range, ip))),
        `${ip} is in no pool`,
      );
      if (inStatus.has(ip)) continue;
      const { kind } = verdict(ip);
      assert.notEqual(kind, 'blocked', `${ip} is blocked`);
      if (kind === 'unknown') assert.equal(allocation.kind, 'probing');
    }
    if (allocation.kind === 'probing')
      for (const ip of allocation.unprobed)
        assert(result.probeAhead.some((each) => each.ip === ip && each.urgency === 'now'));
  }
}

const byService = (result: AllocationResult) =>
  Object.fromEntries(result.allocations.map((each) => [each.service, each]));

describe('allocate(), for any snapshot', () => {
  it('allocate() gives no address twice without sharing, and only unblocked addresses of pools', async () => {
    await fc.assert(
      fc.property(snapshot, verdicts, (services, kinds) => {
        const availabilityOf = opinion(kinds);
        const result = run(POOLS, services, { availabilityOf, probeAheadCount: 2 });
        assertNobodyCollides(services, result);
        assertFreshIsFit(POOLS, result, services, availabilityOf);
        assert.equal(new Set(result.allocations.map((each) => each.service)).size, result.allocations.length);
      }),
      { numRuns: runs(1_000) },
    );
  });

  it('allocate() neither gives nor keeps the address of a host, whatever statuses and Services request', async () => {
    await fc.assert(
      fc.property(snapshot, fc.subarray(ADDRESSES), (services, hosts) => {
        const ofHosts = new Set(hosts.map(parseIp));
        const hostOf = (ip: Ip) => (ofHosts.has(ip) ? 'a host has it' : undefined);
        const availabilityOf = (ip: Ip): AddressAvailability =>
          ofHosts.has(ip) ? { kind: 'blocked', reason: 'a host has it' } : { kind: 'usable' };
        const result = run(POOLS, services, { availabilityOf, hostOf });
        for (const allocation of result.allocations)
          for (const ip of given(allocation)) assert(!ofHosts.has(ip), `${allocation.service} has ${ip}`);
        assertNobodyCollides(services, result);
      }),
      { numRuns: runs(500) },
    );
  });

  it('allocate() returns the same result for each Service when the input is reordered or copied', async () => {
    await fc.assert(
      fc.property(
        snapshot,
        verdicts,
        fc.iterator(fc.nat(), { minLength: Infinity }),
        (services, kinds, numbers) => {
          const options = { availabilityOf: opinion(kinds), probeAheadCount: 2 };
          const first = run(POOLS, services, options);
          const ranks = new Map(services.map((each) => [each, numbers.next().value]));
          const shuffled = services.toSorted(
            (left, right) => (ranks.get(left) ?? 0) - (ranks.get(right) ?? 0),
          );
          const again = run(structuredClone(POOLS), structuredClone(shuffled), options);
          assert.deepEqual(byService(again), byService(first));
          assert.deepEqual([again.usage, again.probeAhead], [first.usage, first.probeAhead]);
        },
      ),
      { numRuns: runs(500) },
    );
  });

  it('allocate() gives a Service that loses two VIPs the same reason in any order', () => {
    const status = ['10.9.9.8', '10.9.9.9'];
    const loser = service('loser', { createdAt: 1, deleting: true, status });
    const services = [loser, ...status.map((each) => service(each, { status: [each] }))];
    const reordered = [loser, ...services.slice(1).reverse()];
    assert.deepEqual(byService(run(POOLS, reordered)), byService(run(POOLS, services)));
  });

  it('allocate() reaches a stable state: written addresses stay, and soon there is nothing left to write', async () => {
    await fc.assert(
      fc.property(snapshot, (before) => {
        let services = before;
        for (let round = 0; round < before.length + 2; round++) {
          const result = run(POOLS, services);
          const next = applied(services, result);
          if (round > 0) assertKept(services, result);
          if (next.every((each, index) => each === services[index])) return;
          services = next;
        }
        assert.fail('still something to write');
      }),
      { numRuns: runs(1_000) },
    );
  });

  it('allocate() changes no VIP of a settled Service when another Service is created', async () => {
    await fc.assert(
      fc.property(snapshot, wishes, (services, newcomer) => {
        const before = byService(run(POOLS, services));
        const after = byService(
          run(POOLS, [...services, service('zz', { ...newcomer, createdAt: 0, uid: '' })]),
        );
        for (const [key, allocation] of Object.entries(before)) {
          if (allocation.kind !== 'settled' || allocation.unmet !== undefined) continue;
          const now = after[key];
          assert(now?.kind === 'settled');
          assert.deepEqual(now.addresses, allocation.addresses);
        }
      }),
      { numRuns: runs(500) },
    );
  });

  it("allocate() reserves a Service's address when its status is emptied, and gives it to no other Service", async () => {
    await fc.assert(
      fc.property(snapshot, fc.iterator(fc.boolean(), { minLength: Infinity }), (services, coins) => {
        const former = new FormerAddresses();
        const before = run(POOLS, services, { former });
        former.learn(before.allocations, new Map(services.map((each) => [each.key, each])));
        const emptied = services.map((each) => (coins.next().value ? { ...each, ingress: [] } : each));
        const result = run(POOLS, emptied, { former });
        assertNobodyCollides(emptied, result);
        const now = byService(result);
        for (const allocation of before.allocations) {
          const after = now[allocation.service];
          if (allocation.kind !== 'settled' || after === undefined) continue;
          // Addresses in a status, its own or another one, have priority.
          if (allocation.addresses.some((ip) => emptied.some((each) => says(each, ip)))) continue;
          const current = after.kind === 'assign' || after.kind === 'probing' ? after.current : given(after);
          assert.deepEqual(current, allocation.addresses, `${allocation.service} had it`);
        }
      }),
      { numRuns: runs(1_000) },
    );
  });

  it('allocate() gives recreated Services their former addresses, and no other Service loses one', async () => {
    await fc.assert(
      fc.property(snapshot, fc.iterator(fc.boolean(), { minLength: Infinity }), (services, coins) => {
        const former = new FormerAddresses();
        const settled = services.map((each) => ({ ...each, deleting: false }));
        const before = run(POOLS, settled, { former });
        former.learn(before.allocations, new Map(settled.map((each) => [each.key, each])));
        const replaced = settled.map((each) =>
          coins.next().value ? { ...each, uid: `new-${each.uid}`, ingress: [] } : each,
        );
        const result = run(POOLS, replaced, { former });
        assertNobodyCollides(replaced, result);
        const without = byService(run(POOLS, replaced));
        for (const allocation of result.allocations) {
          const plain = without[allocation.service];
          assert(plain !== undefined);
          // A Service that waits for an address may get it, when the Service that took it gets its former one.
          if (plain.kind === 'settled' && plain.unmet === undefined) assert.deepEqual(allocation, plain);
        }
      }),
      { numRuns: runs(1_000) },
    );
  });

  it('allocate() never moves a settled Service when the pools change', async () => {
    await fc.assert(
      fc.property(snapshot, fc.subarray(POOLS), (services, fewer) => {
        const wanted = services.map((each) => ({ ...each, ipFamilyPolicy: 'SingleStack' as const }));
        const before = run(POOLS, wanted);
        const after = byService(run(fewer, wanted));
        for (const allocation of before.allocations) {
          if (allocation.kind !== 'settled' || allocation.unmet !== undefined) continue;
          const now = after[allocation.service];
          assert(now !== undefined);
          assert.deepEqual(given(now), allocation.addresses);
        }
      }),
      { numRuns: runs(500) },
    );
  });
});

function says({ ingress }: Service, ip: Ip): boolean {
  return ingress.some((entry) => parseIp(entry.ip ?? '') === ip);
}

/** A Service keeps the address of an earlier write while its request is unchanged. */
function assertKept(services: readonly Service[], result: AllocationResult): void {
  const byKey = byService(result);
  for (const each of services) {
    const allocation = byKey[each.key];
    if (allocation === undefined || allocation.kind === 'release' || allocation.kind === 'settled') continue;
    if (allocation.kind === 'refused') assert.deepEqual(allocation.stale, []);
  }
}

type Step =
  | { readonly kind: 'create'; readonly wishes: Partial<Service> }
  | { readonly kind: 'change'; readonly at: number; readonly wishes: Partial<Service> }
  | { readonly kind: 'delete' | 'retype' | 'empty'; readonly at: number }
  | { readonly kind: 'block'; readonly kinds: readonly AddressAvailability['kind'][] };

const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 5, arbitrary: fc.record({ kind: fc.constant('create' as const), wishes }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('change' as const), at: fc.nat(), wishes }) },
  {
    weight: 2,
    arbitrary: fc.record({ kind: fc.constantFrom('delete' as const, 'retype' as const), at: fc.nat() }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('block' as const), kinds: verdicts }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('empty' as const), at: fc.nat() }) },
);

/**
 * A cluster in which lbd's writes take effect at once, and users and other controllers make random changes. `touched` has
 * the Services that a user just changed.
 */
class Cluster {
  readonly former = new FormerAddresses();
  services: Service[] = [];
  verdict: (ip: Ip) => AddressAvailability = () => ({ kind: 'usable' });
  #created = 0;

  /** Allocates like the daemon, which does so at each change. */
  run(): AllocationResult {
    const { former, services, verdict } = this;
    const result = run(POOLS, services, { former, availabilityOf: verdict, probeAheadCount: 2 });
    former.learn(result.allocations, new Map(services.map((each) => [each.key, each])));
    return result;
  }

  take(action: Step): Service | undefined {
    const index = 'at' in action ? action.at % Math.max(1, this.services.length) : -1;
    const target = this.services[index];
    switch (action.kind) {
      case 'create': {
        this.#created += 1;
        const created = service(`s${this.#created}`, { ...action.wishes, createdAt: this.#created });
        this.services = [...this.services, created];
        return created;
      }
      case 'block':
        this.verdict = opinion(action.kinds);
        return undefined;
      case 'empty':
        // This change comes from another controller, not from the user.
        if (target !== undefined) this.services = this.services.with(index, { ...target, ingress: [] });
        return undefined;
      case 'delete':
        this.services = this.services.filter((each) => each !== target);
        return target;
      default: {
        if (target === undefined) return undefined;
        const change = action.kind === 'change' ? action.wishes : { type: 'ClusterIP' };
        this.services = this.services.with(index, { ...target, ...change });
        return this.services[index];
      }
    }
  }
}

describe('allocate(), in a cluster that users keep changing', () => {
  it('allocate() does not change Services that their users did not change', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 40 }), (actions) => {
        const cluster = new Cluster();
        for (const action of actions) {
          const before = new Map(cluster.services.map((each) => [each.key, each]));
          const touched = cluster.take(action);
          const result = cluster.run();
          assertNobodyCollides(cluster.services, result);
          cluster.services = applied(cluster.services, result);
          cluster.run();
          for (const each of cluster.services) {
            const old = before.get(each.key);
            if (old !== undefined && each.key !== touched?.key) assertStillHas(old, each, touched);
            if (each.type !== 'LoadBalancer') assert.deepEqual(each.ingress, []);
          }
          for (const { name, allocated, size } of result.usage) {
            assert(BigInt(allocated) <= BigInt(size), `${name}: ${allocated} of ${size}`);
          }
        }
      }),
      { numRuns: runs(500) },
    );
  });
});

/**
 * Addresses are only added, with two exceptions. An earlier request can now be met, because the address or pool that it
 * names became free, or an address of the family that it names was probed. Or a Service loses its shared address because the
 * user changed the older Service that shares it.
 */
function assertStillHas(old: Service, now: Service, touched: Service | undefined): void {
  const waits = ['lbd.io/pool', 'lbd.io/addresses'].some((name) => old.annotations[name] !== undefined);
  if (waits || old.loadBalancerIp !== undefined) return;
  if (old.ipFamilyPolicy === 'SingleStack' && !old.ingress.every(({ ip }) => isOfFirstFamily(old, ip)))
    return;
  const shares =
    touched?.annotations['lbd.io/sharing-key'] !== undefined ||
    old.annotations['lbd.io/sharing-key'] !== undefined;
  if (shares) return;
  for (const { ip } of old.ingress)
    assert(
      now.ingress.some((entry) => entry.ip === ip),
      `${old.key} lost ${ip}`,
    );
}

function isOfFirstFamily({ ipFamilies: [first] }: Service, ip = ''): boolean {
  return first === (ip.includes(':') ? 'IPv6' : 'IPv4');
}
