import type { Aggregate, RoutedAddress } from '../../bgp/routes.ts';
import { matchesAnySelector, poolsUnder, splitsAggregate } from '../../bgp/selectors.ts';
import type { BgpRuleConfig, PoolConfig } from '../../config/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { type Comparison, isEqual, isSame, isSameList } from '../../lib/comparison.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import { FAMILY_BITS, familyOf, formatPrefix, type Ip, isSamePrefix, type Prefix } from '../../lib/ip.ts';
import type { Labels } from '../../lib/label-selector.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { type EndpointsOf, hasEndpoints } from '../state/endpoint-counts.ts';
import { choosesNodes } from './node-choices.ts';
import { serviceLabels } from './route-classes.ts';
import type { PlannedAddress } from './vip-plan.ts';

/** Converts the VIPs of a `VipPlan` to the input from which BGP computes its routes. Pure. */

export type RoutingFacts = {
  readonly addresses: readonly PlannedAddress[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Undefined until the EndpointSlices are listed. */
  readonly endpointsOf: EndpointsOf | undefined;
  /** Whether the VIP is configured on this host. */
  readonly isHeld: (address: PlannedAddress) => boolean;
  readonly poolOf: (ip: Ip) => string | undefined;
  /** Whether layer 2 VIPs are advertised over BGP, too. */
  readonly advertisesLocal: boolean;
  /** This host is drained, but advertises its routes until routers have had time to prefer other hosts. */
  readonly isLeaving: boolean;
  /** Stays the same object until a reload, so it can be compared by identity. */
  readonly policy?: RoutingPolicy;
};

export type RoutingPolicy = {
  readonly rules: readonly Pick<BgpRuleConfig, 'serviceSelector' | 'pools'>[];
  readonly pools: readonly Pick<PoolConfig, 'name' | 'ranges'>[];
};

/** The route rank of a VIP whose Services are unknown: last. */
const UNRANKED = Number.MAX_SAFE_INTEGER;

const ROUTED: Comparison<RoutedAddress> = {
  ip: isSame,
  services: isSameList,
  route: isSamePrefix,
  aggregate: isSameJson,
  labels: isSameJson,
  pool: isSame,
  isLayer2: isSame,
  absenceReason: isSame,
  isInKernel: isSame,
  endpointsHere: isSame,
  hasEndpoints: isSame,
  createdAt: isSame,
};

/**
 * Caches the BGP input of each VIP until its state changes. There are thousands, and few change at a time.
 *
 * It also ranks the routes for peers with `max_prefixes`: `[[address]]` first, then the oldest Services. A new route ranks after all
 * existing ones, so an old Service cannot displace others by adding VIPs, leaving an aggregate or matching other rules (safety rule
 * 14).
 */
export class RoutedAddresses {
  readonly #known = new Map<Ip, Known>();
  #all: readonly RoutedAddress[] = [];
  /** The rank for new routes: after all routes of the last `read()`. */
  #nextRank = 0;
  /** The aggregate routes found by the current `read()`, keyed by prefix text. */
  #aggregates = new Map<string, Aggregate>();
  #policy: RoutingPolicy | undefined;

  /** Computes or reuses the cache entry of each advertised VIP. */
  *read(facts: RoutingFacts): Steps<Reading> {
    const reading: Known[] = [];
    this.#aggregates = new Map();
    yield* eachInSteps(facts.addresses, (address) => {
      if (isAdvertised(address, facts)) reading.push(this.#routed(address, facts));
    });
    for (const { routed } of reading)
      if (routed.createdAt < UNRANKED) this.#nextRank = Math.max(this.#nextRank, routed.createdAt + 1);
    if (reading.length < this.#known.size) {
      const present = new Set(reading.map(({ address }) => address.ip));
      for (const ip of this.#known.keys()) if (!present.has(ip)) this.#known.delete(ip);
    }
    return reading;
  }

  /**
   * Updates the entries with whether this host holds each VIP and is draining. Unchanged VIPs, and an unchanged list, keep their identity.
   */
  of(reading: Reading, facts: RoutingFacts): readonly RoutedAddress[] {
    const all = reading.map((known, index) => {
      const { address, routed, isLeaving } = known;
      if (routed.isInKernel === facts.isHeld(address) && isLeaving === facts.isLeaving) return routed;
      const now = this.#routed(address, facts);
      reading[index] = now;
      return now.routed;
    });
    if (!isSameList(all, this.#all)) this.#all = all;
    return this.#all;
  }

  #routed(address: PlannedAddress, facts: RoutingFacts): Known {
    const { ip, services } = address;
    const [only, ...others] = services as readonly ServiceKey[];
    const from: Known['from'] = [
      address,
      only && facts.services.get(only),
      only && facts.endpointsOf?.(only, familyOf(ip)),
      facts.endpointsOf !== undefined,
      facts.isHeld(address),
      facts.poolOf(ip),
      facts.isLeaving,
      facts.policy,
    ];
    const before = this.#known.get(ip);
    if (before !== undefined && others.length === 0 && isSameList(before.from, from)) return before;
    const labels = serviceLabels(address, facts.services);
    const isNew =
      before === undefined ||
      hasLeftAggregate(before.address, address, facts) ||
      matchesOtherRules(before.lastLabels, labels, facts);
    const leastRank = isNew ? this.#nextRank : before.leastRank;
    const aggregate = this.#aggregateOf(address.route, facts);
    const now = { ...routedAddress(address, facts, leastRank), aggregate, labels };
    const routed = before !== undefined && isEqual(before.routed, now, ROUTED) ? before.routed : now;
    const known = {
      address,
      isLeaving: facts.isLeaving,
      leastRank,
      lastLabels: labels ?? before?.lastLabels,
      from,
      routed,
    };
    this.#known.set(ip, known);
    return known;
  }

  #aggregateOf(route: Prefix, { policy }: RoutingFacts): Aggregate | undefined {
    if (policy === undefined || route.length === FAMILY_BITS[familyOf(route.network)]) return undefined;
    if (policy !== this.#policy) this.#aggregates = new Map();
    this.#policy = policy;
    const key = formatPrefix(route);
    const known = this.#aggregates.get(key);
    if (known !== undefined) return known;
    const pools = poolsUnder(route, policy.pools);
    const aggregate = { pools, needsHostRoutes: policy.rules.some((rule) => splitsAggregate(rule, pools)) };
    this.#aggregates.set(key, aggregate);
    return aggregate;
  }
}

/** The cache entry of a VIP. `cacheKey` is valid only for a VIP with one Service. */
type Known = {
  readonly address: PlannedAddress;
  readonly isLeaving: boolean;
  readonly leastRank: number;
  /** The last known labels of the VIP's Services. */
  readonly lastLabels: RoutedAddress['labels'];
  readonly from: readonly unknown[];
  readonly routed: RoutedAddress;
};

/** The cache entries for one `VipPlan`. Valid until the next plan or reload. */
export type Reading = Known[];

function isSameJson(left: unknown, right: unknown): boolean {
  return left === right || JSON.stringify(left) === JSON.stringify(right);
}

function isAdvertised({ kind }: PlannedAddress, { advertisesLocal }: RoutingFacts): boolean {
  return kind === 'virtual' || advertisesLocal;
}

/** Whether a change to the VIP's Services, rather than to the configuration, gave it its own host route. */
function hasLeftAggregate(before: PlannedAddress, now: PlannedAddress, { services }: RoutingFacts): boolean {
  const needsOwnRoute = (key: string) => {
    const service = services.get(key as ServiceKey);
    return service !== undefined && (service.externalTrafficPolicy === 'Local' || choosesNodes(service));
  };
  return now.route.length > before.route.length && now.services.some(needsOwnRoute);
}

/** Whether a label change made the VIP match other BGP rules. If so, its route may be new to a peer. */
function matchesOtherRules(
  before: RoutedAddress['labels'],
  now: RoutedAddress['labels'],
  { policy }: RoutingFacts,
): boolean {
  if (before === undefined || now === undefined || policy === undefined) return false;
  const selectors = policy.rules.flatMap(({ serviceSelector }) => (serviceSelector ? [serviceSelector] : []));
  const matched = (all: readonly Labels[]) =>
    new Set(all.map((labels) => selectors.map((selector) => matchesAnySelector(selector, labels)).join()));
  return selectors.length > 0 && matched(before).symmetricDifference(matched(now)).size > 0;
}

function routedAddress(address: PlannedAddress, facts: RoutingFacts, leastRank: number): RoutedAddress {
  const { ip, kind, route } = address;
  const keys = address.services as readonly ServiceKey[];
  const services = keys.flatMap((key) => facts.services.get(key) ?? []);
  const bound = services.filter(({ externalTrafficPolicy }) => externalTrafficPolicy === 'Local');
  const { endpointsOf } = facts;
  const countOf = ({ key }: Service) => endpointsOf?.(key, familyOf(ip)) ?? { here: 0, anywhere: 0 };
  const isKnown = endpointsOf !== undefined && services.length > 0;
  const isStatic = keys.some((key) => namespaceOf(key) === '');
  const oldest = services.reduce((first, { createdAt }) => Math.min(first, createdAt), UNRANKED);
  return {
    ip,
    services: address.services,
    route,
    pool: facts.poolOf(ip),
    isLayer2: kind === 'local',
    absenceReason: absenceOf(address, facts),
    isInKernel: facts.isHeld(address),
    endpointsHere:
      isKnown && bound.length > 0 ? bound.reduce((sum, one) => sum + countOf(one).here, 0) : undefined,
    hasEndpoints: hasEndpoints(address, facts),
    createdAt: isStatic ? 0 : Math.max(leastRank, oldest),
  };
}

/** Why this host should not hold the VIP. Undefined if it should, or if that is not known yet. */
function absenceOf(address: PlannedAddress, { isLeaving, isHeld }: RoutingFacts): string | undefined {
  const { placement, reason, isDrained } = address;
  if (isDrained === true && isLeaving) return undefined;
  if (placement === 'elsewhere' || placement === 'nowhere') return reason ?? 'another host owns it';
  return address.kind === 'local' && !isHeld(address) ? 'this host does not own it' : undefined;
}
