import { BOTH_FAMILIES, FAMILY_BITS, familyOf, formatPrefix, type Ip, prefixContains } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { GRACEFUL_SHUTDOWN } from '../constants.ts';
import type { AdvertisableRoute } from '../routes.ts';
import { type ExportDecision, type RuleInput, UNKNOWN_DECISION } from '../rules.ts';
import type { Route, RouteAttributes } from '../types.ts';
import type { Peer, PeerTable } from './peer-table.ts';

/** After a drain or label change, how long routes stay advertised with GRACEFUL_SHUTDOWN while routers move traffic away (RFC 8326). */
export const GRACEFUL_SHUTDOWN_MS = 5_000;
/** The minimum time between changes of a route's ECMP weight (link bandwidth). Each change moves connections to other hosts. */
const MIN_WEIGHT_INTERVAL_MS = 10_000;

/** Some routers take the largest value, 2^32 - 1, for an unusable route. */
const HIGHEST_MED = 0xffff_fffe;

/** Decides which routes each peer gets, and with which attributes: export rules, `max_prefixes`, weights and graceful shutdown. */
export class Advertiser {
  readonly #peerTable: PeerTable;
  readonly #vipsInKernel: () => ReadonlySet<Ip>;
  readonly #leavingPrepend: number;
  readonly #ecmpWeights = new Map<string, { readonly endpoints: number; readonly changedAt: Instant }>();
  readonly #weightChangeTimer = new DeadlineTimer(() => this.refresh());
  readonly #withdrawalTimer = new DeadlineTimer(() => this.refresh());
  readonly #shutdownAttributeCache = new WeakMap<RouteAttributes, RouteAttributes>();
  #routes: ReadonlyMap<string, AdvertisableRoute> | undefined;
  #isLeaving = false;
  #keepsInheritedRoutes = false;

  constructor(table: PeerTable, vipsInKernel: () => ReadonlySet<Ip>, leavingPrepend = 0) {
    this.#peerTable = table;
    this.#leavingPrepend = leavingPrepend;
    this.#vipsInKernel = vipsInKernel;
  }

  /** All routes that this host could advertise, by prefix; undefined until the first call of `setRoutes()`. */
  get routes(): ReadonlyMap<string, AdvertisableRoute> | undefined {
    return this.#routes;
  }

  setRoutes(routes: ReadonlyMap<string, AdvertisableRoute>, isLeaving: boolean, isEarly: boolean): void {
    this.#routes = routes;
    this.#isLeaving = isLeaving;
    this.#keepsInheritedRoutes = isEarly;
    this.refresh();
  }

  close(): void {
    this.#weightChangeTimer.close();
    this.#withdrawalTimer.close();
  }

  /** Recomputes which routes each peer should have, and passes them to the peer's session. */
  refresh(): void {
    const routes = this.#routes;
    if (routes === undefined) {
      // lbd has just started and has no routes yet. Keep advertising the previous process's routes whose VIPs are still in the kernel.
      for (const peer of this.#peerTable.peers.values())
        if (peer.inheritedRoutes.length > 0) this.#keepInheritedRoutes(peer);
      return;
    }
    this.#dampWeights(routes);
    const now = bootTimeMs();
    let nextWithdrawalAt: Instant = NEVER;
    for (const peer of this.#peerTable.peers.values()) {
      if (this.#keepsInheritedRoutes && peer.inheritedRoutes.length > 0) {
        this.#keepInheritedRoutes(peer);
        continue;
      }
      peer.overLimitRoutes = this.#overLimitRoutesOf(peer, routes);
      peer.withdrawalTimes = this.#withdrawalTimesOf(peer, routes);
      nextWithdrawalAt = peer.withdrawalTimes
        .values()
        .reduce((next, changedAt) => (changedAt > now ? earliest(next, changedAt) : next), nextWithdrawalAt);
      peer.session.setDesired(routes, this.#attributesFor(peer));
    }
    this.#withdrawalTimer.set(nextWithdrawalAt);
  }

  /** Returns a function that gives the attributes with which to advertise a route to this peer, or undefined to withhold it. */
  #attributesFor(peer: Peer): (route: AdvertisableRoute, key: string) => RouteAttributes | undefined {
    const { adjRibOut } = peer.session;
    const inherited = this.awaitsLabels(peer) ? peer.inheritedRoutes : [];
    const inheritedAttributes = new Map(
      inherited.map(({ prefix, attributes }) => [formatPrefix(prefix), attributes]),
    );
    const now = bootTimeMs();
    return (route, key) => {
      if (route.withholdReason !== undefined || peer.overLimitRoutes.has(key)) return undefined;
      const decision = this.decisionOf(peer, route, key);
      const isWithdrawing = peer.closesAt !== undefined || now < (peer.withdrawalTimes.get(key) ?? now);
      let attributes: RouteAttributes | undefined;
      if (decision.kind === 'unknown')
        attributes = inheritedAttributes.get(key) ?? adjRibOut.attributesOf(key);
      else if (isWithdrawing) attributes = adjRibOut.attributesOf(key);
      else if (decision.kind === 'advertise') attributes = decision.attributes;
      return attributes && (this.#isLeaving || isWithdrawing)
        ? this.#withGracefulShutdown(attributes)
        : attributes;
    };
  }

  /** Applies the export rules to a route for one peer. Returns `unknown` if the peer's `node_selector` does not match this node. */
  decisionOf({ target, rules }: Peer, route: AdvertisableRoute, key: string): ExportDecision {
    return this.#peerTable.matchesNodeSelector(target) === true
      ? rules.decide(this.ruleInputOf(route, key))
      : UNKNOWN_DECISION;
  }

  awaitsLabels({ target, rules }: Peer): boolean {
    return (
      this.#peerTable.host?.labels === undefined &&
      (rules.hasNodeSelector || target.config.nodeSelector !== undefined)
    );
  }

  /** Schedules the withdrawal of routes that a `node_selector` now assigns to other nodes. The delay lets those nodes see the change. */
  #withdrawalTimesOf(
    { rules, session, withdrawalTimes }: Peer,
    routes: ReadonlyMap<string, AdvertisableRoute>,
  ): Peer['withdrawalTimes'] {
    if (!rules.hasNodeSelector) return new Map();
    const graceEndsAt = after(bootTimeMs(), GRACEFUL_SHUTDOWN_MS);
    const withdrawAt = new Map<string, Instant>();
    for (const [key, route] of routes)
      if (session.adjRibOut.has(key) && rules.leavesToOtherNodes(route))
        withdrawAt.set(key, withdrawalTimes.get(key) ?? graceEndsAt);
    return withdrawAt;
  }

  /** Keeps advertising the routes that the previous lbd process sent to this peer, as long as their VIPs are in the kernel. */
  #keepInheritedRoutes({ session, inheritedRoutes, closesAt }: Peer): void {
    session.setDesired(this.#routesWithVipInKernel(inheritedRoutes), ({ attributes }) =>
      closesAt === undefined ? attributes : this.#withGracefulShutdown(attributes),
    );
  }

  #routesWithVipInKernel(routes: readonly Route[]): ReadonlyMap<string, Route> {
    const vips = this.#vipsInKernel();
    const hasVip = ({ prefix }: Route) =>
      prefix.length === FAMILY_BITS[familyOf(prefix.network)]
        ? vips.has(prefix.network)
        : vips.values().some((ip) => prefixContains(prefix, ip));
    const routesWithVip = routes.filter(hasVip);
    return new Map(routesWithVip.map((route) => [formatPrefix(route.prefix), route]));
  }

  /**
   * Gives a route the lowest preference: the GRACEFUL_SHUTDOWN community and LOCAL_PREF 0 (RFC 8326), and for eBGP routers that ignore
   * the community, the highest MED. Results are reused, because `AdjRibOut` caches by identity.
   */
  #withGracefulShutdown(attributes: RouteAttributes): RouteAttributes {
    if (attributes.localPref === 0 && attributes.communities.includes(GRACEFUL_SHUTDOWN)) return attributes;
    const cached = this.#shutdownAttributeCache.get(attributes);
    if (cached !== undefined) return cached;
    const communities = [...attributes.communities, GRACEFUL_SHUTDOWN];
    const prepend = Math.max(attributes.prepend, this.#leavingPrepend);
    const shutdownAttributes = { ...attributes, communities, localPref: 0, med: HIGHEST_MED, prepend };
    this.#shutdownAttributeCache.set(attributes, shutdownAttributes);
    return shutdownAttributes;
  }

  /** Returns the routes to withhold because they exceed the peer's `max_prefixes`. The oldest Services have priority. */
  #overLimitRoutesOf(
    { rules, target: { config } }: Peer,
    allRoutes: ReadonlyMap<string, AdvertisableRoute>,
  ): ReadonlySet<string> {
    const { maxPrefixes } = config;
    if (maxPrefixes === undefined) return new Set();
    const advertised = [...allRoutes].filter(([key, route]) => {
      return (
        route.withholdReason === undefined && rules.decide(this.ruleInputOf(route, key)).kind === 'advertise'
      );
    });
    const overLimit = new Set<string>();
    for (const family of BOTH_FAMILIES) {
      const routes = advertised.filter(([, { prefix }]) => familyOf(prefix.network) === family);
      if (routes.length <= maxPrefixes) continue;
      const sorted = routes.toSorted(([, left], [, right]) => left.createdAt - right.createdAt);
      for (const [key] of sorted.slice(maxPrefixes)) overLimit.add(key);
    }
    return overLimit;
  }

  ruleInputOf(route: AdvertisableRoute, key: string): RuleInput {
    const weight = this.#ecmpWeights.get(key);
    return weight === undefined ? route : { ...route, endpoints: weight.endpoints };
  }

  #dampWeights(routes: ReadonlyMap<string, AdvertisableRoute>): void {
    const isWeighted = this.#peerTable.config?.rules.some(({ weight }) => weight !== undefined) ?? false;
    const now = bootTimeMs();
    let nextChangeAt: Instant = NEVER;
    const weightedKeys = new Set<string>();
    for (const [key, { endpoints, withholdReason }] of isWeighted ? routes : []) {
      if (endpoints === undefined || withholdReason !== undefined) continue;
      weightedKeys.add(key);
      const previous = this.#ecmpWeights.get(key);
      if (previous?.endpoints === endpoints) continue;
      const dueAt = previous === undefined ? now : after(previous.changedAt, MIN_WEIGHT_INTERVAL_MS);
      if (now >= dueAt) this.#ecmpWeights.set(key, { endpoints, changedAt: now });
      else nextChangeAt = earliest(nextChangeAt, dueAt);
    }
    for (const key of this.#ecmpWeights.keys()) if (!weightedKeys.has(key)) this.#ecmpWeights.delete(key);
    this.#weightChangeTimer.set(nextChangeAt);
  }
}
