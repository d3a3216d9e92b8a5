import assert from 'node:assert/strict';
import type { PoolConfig, PoolRules } from '../../../src/config/types.ts';
import { renumberingsOf, targetsOf } from '../../../src/daemon/controllers/allocation/reassign-targets.ts';
import type { AllocationResult } from '../../../src/ipam/allocate.ts';
import { FormerAddresses, type VipRelease } from '../../../src/ipam/former-addresses.ts';
import type { Renumberings } from '../../../src/ipam/renumber.ts';
import type { AddressAvailability, Allocation } from '../../../src/ipam/types.ts';
import type { NamespaceLabels, Service, ServiceKey } from '../../../src/kube/types.ts';
import { namespaceOf } from '../../../src/lib/fair-share.ts';
import { familyOf, type Ip, ipFromNumber, ipToNumber, rangeContains } from '../../../src/lib/ip.ts';
import { type Labels, parseLabelSelector, selects } from '../../../src/lib/label-selector.ts';
import { matchesAny } from '../../../src/lib/text/glob.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';
import { fc } from '../fast-check.ts';
import { applied, pool, range, run, service } from './fixtures.ts';

/**
 * A cluster in which users change Services and operators edit pools, in any order. After each step it checks:
 *
 * - No edit of pools, no label and no other Service changes the address of a Service.
 * - No two Services have an address unless they may share it.
 * - No Service gets an address against a rule of its pool. The rules are written here a second time, as simply as possible.
 */

// Few ranges, names and ports, so that collisions are frequent.
const RANGES = [
  '192.0.2.0/30',
  '192.0.2.254-192.0.3.1',
  '198.51.100.4/31',
  '2001:db8::/126',
  '2001:db8:1::/127',
];
const ADDRESSES = [
  '192.0.2.0',
  '192.0.2.1',
  '192.0.2.3',
  '192.0.2.255',
  '198.51.100.4',
  '2001:db8::',
  '2001:db8:1::1',
];
const ALL_ADDRESSES = RANGES.map(range).flatMap(({ first, last }) => {
  const size = Number(ipToNumber(last) - ipToNumber(first)) + 1;
  return Array.from({ length: size }, (_, offset) =>
    ipFromNumber(familyOf(first), ipToNumber(first) + BigInt(offset)),
  );
});
const NAMES = ['a', 'b', 'c'];
const NAMESPACES = ['shop', 'shop-test', 'crm'];
/** `namespace/name`, also of Services that do not exist. */
const SERVICES = ['shop/s1', 'crm/s2', 'shop/s3'];

/** A value, or undefined `gaps` times as often. */
const optional = <T>(value: fc.Arbitrary<T>, gaps: number): fc.Arbitrary<T | undefined> =>
  fc.oneof({ weight: gaps, arbitrary: fc.constant(undefined) }, { weight: 1, arbitrary: value });
const some = <T>(...values: T[]) => fc.subarray(values, { minLength: 1 });
const selector = fc.constantFrom('app=web', '!app', 'tenant in (x,y)', 'tenant!=x');
const labels: fc.Arbitrary<Labels> = fc.constantFrom<Labels[]>(
  {},
  { app: 'web' },
  { tenant: 'x' },
  { tenant: 'y', app: 'db' },
);

/** Drops keys without a value, as the configuration does. */
function withoutGaps<T extends object>(value: T): T {
  return Object.fromEntries(Object.entries(value).filter(([, one]) => one !== undefined)) as T;
}

const rules: fc.Arbitrary<PoolRules> = fc
  .record({
    exclude: optional(some('192.0.2.0/31', '192.0.2.3', '2001:db8::2/127', '198.51.100.4/31'), 3),
    avoidBuggyIps: optional(fc.constant(true as const), 3),
    namespaces: optional(some('shop', 'shop-*', 'crm'), 3),
    namespaceSelector: optional(fc.array(selector, { minLength: 1, maxLength: 2 }), 3),
    serviceSelector: optional(fc.array(selector, { minLength: 1, maxLength: 2 }), 3),
    confine: optional(fc.constant(true as const), 3),
    maxPerNamespace: optional(fc.integer({ min: 1, max: 3 }), 3),
    reserve: optional(
      fc.dictionary(fc.constantFrom(...SERVICES), some(...ADDRESSES), { minKeys: 1, maxKeys: 2 }),
      3,
    ),
    share: optional(fc.constantFrom('namespace' as const, 'none' as const), 3),
    keepReleasedMs: optional(fc.constantFrom(1_000, 5_000), 3),
    multi: optional(fc.constant(true as const), 3),
    order: optional(fc.constant('balanced' as const), 3),
  })
  .map(({ exclude, reserve, confine, multi, order, ...rest }): PoolRules => {
    const isForSome = rest.namespaces !== undefined || rest.namespaceSelector !== undefined;
    return withoutGaps({
      ...rest,
      exclude: exclude?.map(range),
      reserve: reserve as PoolRules['reserve'],
      confine: isForSome ? confine : undefined,
      multi,
      order: multi ? undefined : order,
    }) as PoolRules;
  });

/** Gives each range to one of the pools or to none. */
export const pools: fc.Arbitrary<readonly PoolConfig[]> = fc
  .record({
    owners: fc.array(fc.constantFrom(...NAMES, ...NAMES, undefined), {
      minLength: RANGES.length,
      maxLength: RANGES.length,
    }),
    each: fc.array(fc.record({ autoAssign: fc.constantFrom(true, true, true, false), rules }), {
      minLength: NAMES.length,
      maxLength: NAMES.length,
    }),
    order: fc.shuffledSubarray(NAMES, { minLength: NAMES.length }),
  })
  .map(({ owners, each, order }) =>
    order.flatMap((name, index) => {
      const addresses = RANGES.filter((_, at) => owners[at] === name);
      const { autoAssign = true, rules: own } = each[index] ?? {};
      if (addresses.length === 0) return [];
      const made = pool(name, addresses, autoAssign, own);
      return [{ ...made, ...(own && { rules: reservingOwn(own, made) }) }];
    }),
  );

/** The configuration refuses reserved addresses that are not in the pool. */
function reservingOwn(own: PoolRules, { ranges }: PoolConfig): PoolRules {
  const isOwn = (ip: Ip) => ranges.some((each) => rangeContains(each, ip));
  const reserve = Object.entries(own.reserve ?? {}).flatMap(([key, addresses]) => {
    const inPool = addresses.filter(isOwn);
    return inPool.length === 0 ? [] : [[key, inPool] as const];
  });
  const { reserve: _, ...others } = own;
  return reserve.length === 0 ? others : { ...others, reserve: Object.fromEntries(reserve) };
}

const wishes = fc
  .record({
    pool: optional(fc.constantFrom('a', 'b', 'c,a', 'a,b', 'nope,c'), 4),
    addresses: optional(fc.constantFrom(...ADDRESSES, '192.0.2.1,192.0.2.3', '192.0.2.3,2001:db8::'), 4),
    'sharing-key': optional(fc.constantFrom('k', 'l'), 1),
    multi: optional(fc.constantFrom('true', 'false'), 6),
    labels,
    port: fc.constantFrom(53, 80),
    families: fc.constantFrom<Pick<Service, 'ipFamilies' | 'ipFamilyPolicy'>[]>(
      { ipFamilies: ['IPv4'], ipFamilyPolicy: 'SingleStack' },
      { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' },
      { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'PreferDualStack' },
      { ipFamilies: ['IPv6', 'IPv4'], ipFamilyPolicy: 'RequireDualStack' },
    ),
  })
  .map(({ labels: own, port, families, ...annotations }): Partial<Service> => {
    const named = Object.entries(withoutGaps(annotations)).map(([name, value]) => [`lbd.io/${name}`, value]);
    return {
      ...families,
      labels: own,
      ports: [{ protocol: 'TCP', port }],
      annotations: Object.fromEntries(named) as Record<string, string>,
    };
  });

export type Step =
  | { readonly kind: 'edit'; readonly pools: readonly PoolConfig[] }
  | { readonly kind: 'label'; readonly namespace: string; readonly labels: Labels }
  | { readonly kind: 'create'; readonly namespace: string; readonly wishes: Partial<Service> }
  | { readonly kind: 'change'; readonly at: number; readonly wishes: Partial<Service> }
  | { readonly kind: 'delete' | 'retype' | 'empty' | 'recreate'; readonly at: number }
  | { readonly kind: 'reassign'; readonly at: number; readonly how: 'at-once' | 'keep-old' | 'finish' }
  | { readonly kind: 'wait'; readonly ms: number }
  | { readonly kind: 'restart' | 'forget-namespaces' }
  | { readonly kind: 'block'; readonly blocked: readonly string[] };

const at = fc.nat({ max: 20 });
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 6, arbitrary: fc.record({ kind: fc.constant('edit' as const), pools }) },
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant('create' as const),
      namespace: fc.constantFrom(...NAMESPACES),
      wishes,
    }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('change' as const), at, wishes }) },
  {
    weight: 3,
    arbitrary: fc.record({
      kind: fc.constantFrom('delete' as const, 'retype' as const, 'empty' as const, 'recreate' as const),
      at,
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constant('reassign' as const),
      at,
      how: fc.constantFrom('at-once' as const, 'keep-old' as const, 'finish' as const),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant('label' as const),
      namespace: fc.constantFrom(...NAMESPACES),
      labels,
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constant('wait' as const), ms: fc.constantFrom(500, 2_000, 9_000) }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constantFrom('restart' as const, 'forget-namespaces' as const) }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constant('block' as const), blocked: fc.subarray(ADDRESSES) }),
  },
);

export const steps = fc.array(step, { minLength: 1, maxLength: 40, size: 'max' });

/** Runs the steps one after the other. Throws when one of them breaks a promise. */
export function checkSteps(actions: readonly Step[]): void {
  const cluster = new Cluster();
  for (const action of actions) cluster.step(action);
}

class Cluster {
  #pools: readonly PoolConfig[] = [pool('a', RANGES)];
  #former = new FormerAddresses();
  #namespaces: NamespaceLabels | undefined = new Map(NAMESPACES.map((name) => [name, {}]));
  #services: readonly Service[] = [];
  #blocked: readonly string[] = [];
  #now: Instant = instant(1_000_000);
  #created = 0;
  /** While a Service gets other addresses by `lbctl reassign`. */
  #renumberings: Renumberings | undefined;
  /** The last decision about each Service. */
  #last: AllocationResult | undefined;

  step(action: Step): void {
    const before = this.#services;
    const waiting = new Set(this.#last?.allocations.filter(isWaiting).map((each) => each.service));
    const touched = this.#take(action);
    this.#last = this.#settle(before);
    this.#renumberings = undefined;
    this.#checkSharing(this.#last);
    for (const old of before.filter(isLoadBalancer)) {
      const now = this.#services.find(({ key }) => key === old.key);
      if (now === undefined || now.uid !== old.uid || touched?.key === old.key) continue;
      // A Service that waits for another address, pool or family gets it as soon as there is one.
      if (waiting.has(old.key) && wantsAnother(old)) continue;
      // What Services share ends when the user of one of them changes it.
      const changed = before.find(({ key }) => key === touched?.key);
      if ([touched, changed].some((each) => each !== undefined && sharesWith(old, each))) continue;
      for (const ip of addressesOf(old))
        assert(addressesOf(now).includes(ip), `${old.key} lost ${ip} by ${JSON.stringify(action)}`);
    }
  }

  /** Allocates and writes until there is nothing left to write. */
  #settle(before: readonly Service[]): AllocationResult {
    const releases = this.#releases(before);
    for (let round = 0; round < this.#services.length + 3; round++) {
      const result = this.#allocate();
      this.#checkRules(result, releases);
      const written = applied(this.#services, result);
      if (written.every((each, index) => each === this.#services[index])) return result;
      this.#services = written;
    }
    return assert.fail('there is always something left to write');
  }

  /** Returns the Service that its user changed. */
  #take(action: Step): Service | undefined {
    const index = 'at' in action ? action.at % Math.max(1, this.#services.length) : -1;
    const target = this.#services[index];
    const replace = (one: Service): Service => {
      this.#services = this.#services.with(index, one);
      return one;
    };
    switch (action.kind) {
      case 'edit':
        this.#pools = action.pools;
        return undefined;
      case 'label':
        this.#namespaces = new Map([...(this.#namespaces ?? []), [action.namespace, action.labels]]);
        return undefined;
      case 'forget-namespaces':
        this.#namespaces = undefined;
        return undefined;
      case 'wait':
        this.#now = after(this.#now, action.ms);
        return undefined;
      case 'restart':
        this.#former = new FormerAddresses([...this.#former.all()], [...this.#former.replaced()]);
        return undefined;
      case 'block':
        this.#blocked = action.blocked;
        return undefined;
      case 'create': {
        this.#created += 1;
        const { namespace } = action;
        const created = service(`s${this.#created}`, {
          ...action.wishes,
          namespace,
          createdAt: this.#created,
        });
        this.#services = [...this.#services, created];
        return created;
      }
      case 'delete':
        this.#services = this.#services.filter((each) => each !== target);
        return target;
      case 'reassign': {
        if (target === undefined || this.#last === undefined) return undefined;
        const how = {
          old: undefined,
          keepsOld: action.how === 'keep-old',
          isFinish: action.how === 'finish',
        };
        const known = new Map(this.#services.map((each) => [each.key, each]));
        const targets = targetsOf({ services: [target], ...how }, known, this.#last.ledger);
        this.#renumberings = renumberingsOf(targets);
        return target;
      }
      case 'empty':
        // This change comes from another controller, not from the user.
        if (target !== undefined) replace({ ...target, ingress: [] });
        return undefined;
      default: {
        if (target === undefined) return undefined;
        if (action.kind === 'change') return replace({ ...target, ...action.wishes });
        if (action.kind === 'retype') return replace({ ...target, type: 'ClusterIP' });
        this.#created += 1;
        return replace({
          ...target,
          type: 'LoadBalancer',
          ingress: [],
          uid: `again-${this.#created}`,
          createdAt: this.#created,
        });
      }
    }
  }

  /** Who gave up each address, in this step or an earlier one. */
  #releases(before: readonly Service[]): Releases {
    const remaining = new Set(this.#services.filter(isLoadBalancer).map(({ uid }) => uid));
    const gone = before.filter((each) => isLoadBalancer(each) && !remaining.has(each.uid));
    return new Map(
      ALL_ADDRESSES.map((ip) => {
        const services = gone.filter((each) => addressesOf(each).includes(ip)).map(({ key }) => key);
        const earlier = this.#former.releaseOf(ip, this.#now, () => true);
        // It is kept for all Services that shared it.
        const sharers = [...services, ...(earlier?.services ?? [])];
        return [ip, services.length > 0 ? { services: sharers, agoMs: 0 } : earlier];
      }),
    );
  }

  /** Allocates like the daemon. */
  #allocate(): AllocationResult {
    const former = this.#former;
    const now = this.#now;
    const availabilityOf = (ip: Ip): AddressAvailability =>
      this.#blocked.includes(ip) ? { kind: 'blocked', reason: 'busy' } : { kind: 'usable' };
    const result = run(this.#pools, this.#services, {
      former,
      now,
      availabilityOf,
      namespaces: this.#namespaces,
      releaseOf: (ip, exists) => former.releaseOf(ip, now, exists),
      wantsOtherPool: (each) => former.wantsOtherPool(each),
      renumberings: this.#renumberings,
      probeAheadCount: 2,
    });
    former.learn(result.allocations, new Map(this.#services.map((each) => [each.key, each])), now);
    return result;
  }

  #checkSharing({ allocations }: AllocationResult): void {
    const holders = new Map<Ip, Service[]>();
    for (const allocation of allocations) {
      const one = this.#serviceOf(allocation);
      for (const ip of givenBy(allocation)) {
        for (const other of holders.get(ip) ?? []) {
          const key = one.annotations['lbd.io/sharing-key'];
          assert(key !== undefined && key === other.annotations['lbd.io/sharing-key'], `${ip} twice`);
          assert.notEqual(one.ports[0]?.port, other.ports[0]?.port, `${ip} with equal ports`);
        }
        holders.set(ip, [...(holders.get(ip) ?? []), one]);
      }
    }
  }

  #serviceOf({ service: key }: Allocation): Service {
    const found = this.#services.find((each) => each.key === key);
    assert(found !== undefined);
    return found;
  }

  /** No address that a Service gets anew is against a rule. */
  #checkRules(result: AllocationResult, releases: Releases): void {
    for (const allocation of result.allocations) {
      if (allocation.kind !== 'assign') continue;
      const one = this.#serviceOf(allocation);
      for (const ip of allocation.addresses) {
        if (allocation.current.includes(ip)) continue;
        const reason = this.#ruleAgainst(one, ip, result, releases);
        assert.equal(reason, undefined, `${one.key} got ${ip}: ${reason}`);
      }
    }
  }

  #ruleAgainst(
    one: Service,
    ip: Ip,
    { allocations }: AllocationResult,
    releases: Releases,
  ): string | undefined {
    const from = this.#poolOf(ip);
    if (from === undefined) return 'in no pool';
    const { rules: own = {} } = from;
    const reservedFor = reservedIn(from, ip);
    if (reservedFor.length > 0) return reservedFor.includes(one.key) ? undefined : 'reserved';
    if (own.exclude?.some((each) => rangeContains(each, ip))) return 'excluded';
    if (own.avoidBuggyIps && /\.(0|255)$/.test(ip)) return 'buggy';
    const names = one.annotations['lbd.io/pool']?.split(',');
    if (names?.includes(from.name) === false) return 'another pool is named';
    const given = allocations.find((each) => each.service === one.key);
    const isHome =
      given !== undefined && givenBy(given).some((each) => each !== ip && this.#poolOf(each) === from);
    const isAsked = names !== undefined || one.annotations['lbd.io/addresses']?.includes(ip) === true;
    if (!from.autoAssign && !isAsked && !isHome) return 'not auto_assign';
    const isFor = this.#isForNamespace(from, one);
    if (isFor === false || !fits(own.serviceSelector, one.labels)) return 'not for this Service';
    const confining = this.#pools.filter(({ rules }) => rules?.confine === true);
    if (isFor === undefined && confining.some((each) => this.#isForNamespace(each, one))) return 'confined';
    const others = allocations.filter((each) => each.service !== one.key && heldBy(each).includes(ip));
    const sharers = others.map((each) => this.#serviceOf(each));
    if (own.share === 'none' && sharers.length > 0) return 'shared';
    const isOwnNamespace = ({ namespace }: Service) => namespace === one.namespace;
    if (own.share === 'namespace' && !sharers.every(isOwnNamespace)) return 'shared with another namespace';
    if (sharers.length === 0 && this.#isKeptFrom(one, ip, releases)) return 'kept for another Service';
    if (sharers.some(isOwnNamespace)) return undefined;
    const all = allocations.filter((each) => isOwnNamespace(this.#serviceOf(each))).flatMap(givenBy);
    const counted = new Set(all).values().filter((each) => {
      const isSame = this.#poolOf(each) === from && familyOf(each) === familyOf(ip);
      return isSame && reservedIn(from, each).length === 0;
    });
    return [...counted].length > (own.maxPerNamespace ?? RANGES.length * 4)
      ? 'too many for its namespace'
      : undefined;
  }

  /** Whether `keep_released` holds the address for another Service. */
  #isKeptFrom(one: Service, ip: Ip, releases: Releases): boolean {
    const from = this.#poolOf(ip);
    const { keepReleasedMs = 0, maxPerNamespace = ALL_ADDRESSES.length } = from?.rules ?? {};
    const release = releases.get(ip);
    if (release === undefined || release.agoMs >= keepReleasedMs) return false;
    if (release.services.includes(one.key)) return false;
    // A Service that is back with another address needs this one no more.
    const isBack = (key: string) =>
      this.#services.some((each) => each.key === key && each.ingress.length > 0);
    // A namespace keeps only its newest addresses, up to the quota. Among equally old ones, any may be freed.
    const atLeastAsNew = [...releases].flatMap(([other, each]) => {
      const isSameQuota = this.#poolOf(other) === from && familyOf(other) === familyOf(ip);
      return isSameQuota && each !== undefined && each.agoMs <= release.agoMs
        ? [each.services.map(namespaceOf)]
        : [];
    });
    const isWithinQuota = (key: ServiceKey) =>
      atLeastAsNew.filter((namespaces) => namespaces.includes(namespaceOf(key))).length <= maxPerNamespace;
    return release.services.some((key) => !isBack(key) && isWithinQuota(key));
  }

  #poolOf(ip: Ip): PoolConfig | undefined {
    return this.#pools.find(({ ranges }) => ranges.some((each) => rangeContains(each, ip)));
  }

  /** Undefined: the pool does not distinguish namespaces. */
  #isForNamespace({ rules = {} }: PoolConfig, { namespace }: Service): boolean | undefined {
    const { namespaces, namespaceSelector } = rules;
    if (namespaces === undefined && namespaceSelector === undefined) return undefined;
    const own = this.#namespaces?.get(namespace);
    const hasLabels = namespaceSelector !== undefined && own !== undefined && fits(namespaceSelector, own);
    return matchesAny(namespaces ?? [], namespace) || hasLabels;
  }
}

type Releases = ReadonlyMap<Ip, VipRelease | undefined>;

function reservedIn({ rules }: PoolConfig, ip: Ip): readonly string[] {
  return Object.entries(rules?.reserve ?? {}).flatMap(([key, all]) => (all.includes(ip) ? [key] : []));
}

function fits(selectors: readonly string[] | undefined, own: Labels = {}): boolean {
  if (selectors === undefined) return true;
  return selectors.some((text) => {
    const parsed = parseLabelSelector(text);
    return parsed.ok && selects(parsed.value, own);
  });
}

function givenBy(allocation: Allocation): readonly Ip[] {
  return 'addresses' in allocation && allocation.kind !== 'release' ? allocation.addresses : [];
}

/** What it gets, and what it has until then. */
function heldBy(allocation: Allocation): readonly Ip[] {
  return [...givenBy(allocation), ...('current' in allocation ? allocation.current : [])];
}

function isLoadBalancer({ type }: Service): boolean {
  return type === 'LoadBalancer';
}

function addressesOf({ ingress }: Service): readonly string[] {
  return ingress.flatMap(({ ip }) => ip ?? []);
}

/** Whether the Service lacks something that it asks for. */
function isWaiting(allocation: Allocation): boolean {
  if (allocation.kind === 'refused') return true;
  const unmet = 'unmet' in allocation ? allocation.unmet : undefined;
  return unmet !== undefined && unmet.code !== 'annotation-ignored';
}

function wantsAnother(one: Service): boolean {
  if (one.annotations['lbd.io/pool'] ?? one.annotations['lbd.io/addresses']) return true;
  const families = one.ipFamilyPolicy === 'SingleStack' ? one.ipFamilies.slice(0, 1) : ['IPv4', 'IPv6'];
  return addressesOf(one).some((ip) => !families.includes(ip.includes(':') ? 'IPv6' : 'IPv4'));
}

function sharesWith(one: Service, other: Service): boolean {
  const key = one.annotations['lbd.io/sharing-key'];
  return key !== undefined && key === other.annotations['lbd.io/sharing-key'];
}
