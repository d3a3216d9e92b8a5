/** Converts the VIPs of a `VipPlan` to the input from which BGP computes its routes. Pure. */

import type { Aggregate, RoutedAddress } from '../../bgp/routes.ts';
import { matchesAnySelector, poolsInAggregate, splitsAggregate } from '../../bgp/selectors.ts';
import type { BgpRuleConfig, PoolConfig } from '../../config/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { type Comparison, isEqual, isSame, isSameList } from '../../lib/comparison.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import { FAMILY_BITS, familyOf, formatPrefix, type Ip, isSamePrefix, type Prefix } from '../../lib/ip.ts';
import type { Labels } from '../../lib/label-selector.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { type EndpointsOf, hasEndpoints } from '../state/endpoint-counts.ts';
import { hasNodeSelectors } from './node-choices.ts';
import { serviceLabels } from './route-classes.ts';
import type { PlannedVip } from './vip-plan.ts';

export type RoutingInputs = {
  readonly addresses: readonly PlannedVip[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Looks up a Service's endpoint counts. Undefined until the EndpointSlices are listed. */
  readonly endpointsOf: EndpointsOf | undefined;
  /** Whether the VIP is configured on this host. */
  readonly isHeld: (address: PlannedVip) => boolean;
  readonly poolOf: (ip: Ip) => string | undefined;
  /** Whether an error in the configuration forbids the route to a VIP of these Services. Changes only with `policy`. */
  readonly isSuspended?: (pool: string | undefined, services: readonly Service[]) => boolean;
  readonly advertisesLayer2: boolean;
  /** This host is drained, but advertises its routes until routers have had time to prefer other hosts. */
  readonly isLeaving: boolean;
  /** The BGP rules and the pools. The same object until a reload, so it can be compared by identity. */
  readonly policy?: RoutingPolicy;
};

export type RoutingPolicy = {
  readonly rules: readonly Pick<BgpRuleConfig, 'serviceSelector' | 'pools'>[];
  readonly pools: readonly Pick<PoolConfig, 'name' | 'ranges'>[];
};

/** The rank of a route whose Services are unknown: last, so that a peer's `max_prefixes` drops it first. */
const UNRANKED = Number.MAX_SAFE_INTEGER;

const SUSPENDED_TEXT = 'its pool is suspended, because the configuration has an error';

const ROUTED_COMPARISON: Comparison<RoutedAddress> = {
  ip: isSame,
  services: isSameList,
  route: isSamePrefix,
  aggregate: isSameJson,
  labels: isSameJson,
  pool: isSame,
  isLayer2: isSame,
  absenceReason: isSame,
  isInKernel: isSame,
  localEndpointCount: isSame,
  hasEndpoints: isSame,
  createdAt: isSame,
};

/**
 * Caches the BGP input of each VIP until its state changes. There are thousands, and few change at a time.
 *
 * It also ranks the routes for peers with `max_prefixes`: `[[address]]` first, then the oldest Services. A new route ranks after all
 * existing ones. So an old Service cannot displace other routes when its spec or labels change (safety rule 14).
 */
export class RouteInputCache {
  readonly #entriesByIp = new Map<Ip, CacheEntry>();
  #lastResult: readonly RoutedAddress[] = [];
  /** The priority of the next new route, for peers with `max_prefixes`. It ranks behind all existing routes. */
  #nextRank = 0;
  /** The aggregate routes found by the current `read()`, keyed by prefix text. */
  #aggregateCache = new Map<string, Aggregate>();
  #policy: RoutingPolicy | undefined;

  /** Returns the BGP input of each VIP that may be advertised, from the cache if the VIP is unchanged. */
  *read(inputs: RoutingInputs): Steps<CacheEntries> {
    const entries: CacheEntry[] = [];
    this.#aggregateCache = new Map();
    yield* eachInSteps(inputs.addresses, (address) => {
      if (isAdvertised(address, inputs)) entries.push(this.#entryOf(address, inputs));
    });
    for (const { routed } of entries)
      if (routed.createdAt < UNRANKED) this.#nextRank = Math.max(this.#nextRank, routed.createdAt + 1);
    if (entries.length < this.#entriesByIp.size) {
      const present = new Set(entries.map(({ address }) => address.ip));
      for (const ip of this.#entriesByIp.keys()) if (!present.has(ip)) this.#entriesByIp.delete(ip);
    }
    return entries;
  }

  /** Updates the cached entries after this host added or removed VIPs, or began to drain. Unchanged entries keep their objects. */
  refresh(entries: CacheEntries, inputs: RoutingInputs): readonly RoutedAddress[] {
    const all = entries.map((entry, index) => {
      const { address, routed, isLeaving } = entry;
      if (routed.isInKernel === inputs.isHeld(address) && isLeaving === inputs.isLeaving) return routed;
      const updated = this.#entryOf(address, inputs);
      entries[index] = updated;
      return updated.routed;
    });
    if (!isSameList(all, this.#lastResult)) this.#lastResult = all;
    return this.#lastResult;
  }

  #entryOf(address: PlannedVip, inputs: RoutingInputs): CacheEntry {
    const { ip, services } = address;
    const [onlyService, ...others] = services as readonly ServiceKey[];
    const cacheKey: CacheEntry['cacheKey'] = [
      address,
      onlyService && inputs.services.get(onlyService),
      onlyService && inputs.endpointsOf?.(onlyService, familyOf(ip)),
      inputs.endpointsOf !== undefined,
      inputs.isHeld(address),
      inputs.poolOf(ip),
      inputs.isLeaving,
      inputs.policy,
    ];
    const previous = this.#entriesByIp.get(ip);
    if (previous !== undefined && others.length === 0 && isSameList(previous.cacheKey, cacheKey))
      return previous;
    const labels = serviceLabels(address, inputs.services);
    const isNew =
      previous === undefined ||
      hasLeftAggregate(previous.address, address, inputs) ||
      matchesOtherRules(previous.lastLabels, labels, inputs);
    const minRank = isNew ? this.#nextRank : previous.minRank;
    const aggregate = this.#aggregateOf(address.route, inputs);
    const current = { ...routedAddress(address, inputs, minRank), aggregate, labels };
    const routed =
      previous !== undefined && isEqual(previous.routed, current, ROUTED_COMPARISON)
        ? previous.routed
        : current;
    const entry = {
      address,
      isLeaving: inputs.isLeaving,
      minRank,
      lastLabels: labels ?? previous?.lastLabels,
      cacheKey,
      routed,
    };
    this.#entriesByIp.set(ip, entry);
    return entry;
  }

  #aggregateOf(route: Prefix, { policy }: RoutingInputs): Aggregate | undefined {
    if (policy === undefined || route.length === FAMILY_BITS[familyOf(route.network)]) return undefined;
    if (policy !== this.#policy) this.#aggregateCache = new Map();
    this.#policy = policy;
    const key = formatPrefix(route);
    const cached = this.#aggregateCache.get(key);
    if (cached !== undefined) return cached;
    const pools = poolsInAggregate(route, policy.pools);
    const aggregate = { pools, needsHostRoutes: policy.rules.some((rule) => splitsAggregate(rule, pools)) };
    this.#aggregateCache.set(key, aggregate);
    return aggregate;
  }
}

/** The cached BGP input of a VIP. Valid while `cacheKey` is unchanged. The entry of a shared VIP is always recomputed. */
type CacheEntry = {
  readonly address: PlannedVip;
  readonly isLeaving: boolean;
  readonly minRank: number;
  readonly lastLabels: RoutedAddress['labels'];
  readonly cacheKey: readonly unknown[];
  readonly routed: RoutedAddress;
};

/** The cached BGP inputs of all VIPs in one `VipPlan`. Valid until the next plan or reload. */
export type CacheEntries = CacheEntry[];

function isSameJson(left: unknown, right: unknown): boolean {
  return left === right || JSON.stringify(left) === JSON.stringify(right);
}

function isAdvertised({ kind }: PlannedVip, { advertisesLayer2 }: RoutingInputs): boolean {
  return kind === 'virtual' || advertisesLayer2;
}

/** Whether a change to a Service moved the VIP from an aggregate to its own host route. A configuration change does not count. */
function hasLeftAggregate(previous: PlannedVip, current: PlannedVip, { services }: RoutingInputs): boolean {
  const needsOwnRoute = (key: string) => {
    const service = services.get(key as ServiceKey);
    return service !== undefined && (service.externalTrafficPolicy === 'Local' || hasNodeSelectors(service));
  };
  return current.route.length > previous.route.length && current.services.some(needsOwnRoute);
}

/** Whether a label change made the VIP match other BGP rules. If so, its route may be new to a peer. */
function matchesOtherRules(
  previous: RoutedAddress['labels'],
  current: RoutedAddress['labels'],
  { policy }: RoutingInputs,
): boolean {
  if (previous === undefined || current === undefined || policy === undefined) return false;
  const selectors = policy.rules.flatMap(({ serviceSelector }) => (serviceSelector ? [serviceSelector] : []));
  const matchedRules = (all: readonly Labels[]) =>
    new Set(all.map((labels) => selectors.map((selector) => matchesAnySelector(selector, labels)).join()));
  return selectors.length > 0 && matchedRules(previous).symmetricDifference(matchedRules(current)).size > 0;
}

function routedAddress(address: PlannedVip, inputs: RoutingInputs, minRank: number): RoutedAddress {
  const { ip, kind, route } = address;
  const keys = address.services as readonly ServiceKey[];
  const services = keys.flatMap((key) => inputs.services.get(key) ?? []);
  const localServices = services.filter(({ externalTrafficPolicy }) => externalTrafficPolicy === 'Local');
  const { endpointsOf } = inputs;
  const countOf = ({ key }: Service) => endpointsOf?.(key, familyOf(ip)) ?? { here: 0, anywhere: 0 };
  const isKnown = endpointsOf !== undefined && services.length > 0;
  const isStatic = keys.some((key) => namespaceOf(key) === '');
  const oldest = services.reduce((first, { createdAt }) => Math.min(first, createdAt), UNRANKED);
  const pool = inputs.poolOf(ip);
  return {
    ip,
    services: address.services,
    route,
    pool,
    isLayer2: kind === 'local',
    absenceReason: inputs.isSuspended?.(pool, services) ? SUSPENDED_TEXT : absenceReasonOf(address, inputs),
    isInKernel: inputs.isHeld(address),
    localEndpointCount:
      isKnown && localServices.length > 0
        ? localServices.reduce((sum, one) => sum + countOf(one).here, 0)
        : undefined,
    hasEndpoints: hasEndpoints(address, inputs),
    createdAt: isStatic ? 0 : Math.max(minRank, oldest),
  };
}

/** Why this host should not hold the VIP. Undefined if it should, or if that is not known yet. */
function absenceReasonOf(address: PlannedVip, { isLeaving, isHeld }: RoutingInputs): string | undefined {
  const { placement, reason, isDrained } = address;
  if (isDrained === true && isLeaving) return undefined;
  if (placement === 'elsewhere' || placement === 'nowhere') return reason ?? 'another host owns it';
  return address.kind === 'local' && !isHeld(address) ? 'this host does not own it' : undefined;
}
