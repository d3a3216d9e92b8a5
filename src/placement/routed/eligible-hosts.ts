import { familyOf, type Ip } from '../../lib/ip.ts';
import { summarizeNames } from '../../lib/text/list-names.ts';
import { type ConditionName, TIER } from '../conditions.ts';
import { FactSet } from '../facts/fact-set.ts';
import type { Facts } from '../facts/facts.ts';
import { UNKNOWN_HOST_FACTS } from '../facts/health.ts';
import {
  confirmsServing,
  outageOf,
  REACHES,
  type Reach,
  reachOf,
  reachSets,
  type Scopes,
  servesAsStandby,
  vipScope,
} from '../facts/routes.ts';
import { displaces, ineligibilityOf, type Standing, standingOf } from '../ineligibility.ts';
import { preferenceRank } from '../node-choice.ts';
import type { RankedHost } from '../ranked-host.ts';
import { type Doubt, doubtOf, hostTierOf, rankedHostOf } from '../ranked-host.ts';
import type { HostState, NodeChoice, NodeRules, PeerReach, VipConstraints } from '../types.ts';

/** A group of routed VIPs that are advertised to the same BGP peers, and whether that is all, some or none of this host's peers. */
export type RouteClass = PeerReach & { readonly key: string; readonly scopes: Scopes };

/** The state of all hosts in one reconciliation. Kept so that `lbctl explain` shows the inputs that the decision used. */
export type HostsSnapshot = {
  readonly self: HostState;
  /** The other hosts; undefined while they are not known. */
  readonly others: readonly HostState[] | undefined;
  readonly rules: NodeRules;
  /** The facts that each host with a stopped lbd last gossiped, such as whether it has BGP peers. */
  readonly stoppedHostFacts?: readonly Facts[] | undefined;
  /** Which BGP peers get the route of each routed VIP. A VIP without an entry is assumed to reach all peers. */
  readonly routeClasses?: ReadonlyMap<Ip, RouteClass>;
};

/**
 * Which hosts may serve each routed VIP, and what they gossip about it. Evaluates a host only when a VIP depends on it. What this host
 * does about that is in `routed-decision.ts`.
 */
export class EligibleHosts {
  readonly snapshot: HostsSnapshot;
  readonly #hosts: readonly HostState[];
  readonly #byNode: ReadonlyMap<string, readonly HostState[]>;
  readonly #rankedHosts = new Map<HostState, RankedHost>();
  /** Cached results, by node selectors and then by query name. Thousands of VIPs share the same result. */
  readonly #resultCache = new Map<NodeChoice | undefined, Map<string, unknown>>();
  readonly #hasOutage: boolean;
  /** Whether any other host's routes for this group of VIPs fail to reach all its BGP peers. */
  readonly #isLimitedOnOthers: (scope: string) => boolean;
  /** Whether some host gossips how this very VIP fares there, so that results for other VIPs do not hold for it. */
  readonly #hasOwnFacts: (ip: Ip) => boolean;
  #withoutAbsent: EligibleHosts | undefined;

  constructor(snapshot: HostsSnapshot) {
    this.snapshot = snapshot;
    this.#hosts = [snapshot.self, ...(snapshot.others ?? [])];
    this.#byNode = Map.groupBy(this.#hosts, ({ node }) => node);
    const limits = snapshot.others?.flatMap(({ facts }) => reachSets(facts)) ?? [];
    this.#isLimitedOnOthers = FactSet.union(limits.filter((set) => set !== undefined));
    this.#hasOwnFacts = FactSet.union(
      this.#hosts.flatMap(({ facts }) =>
        [facts.selfContainedVips, facts.unservedVips, facts.unprovenVips].flatMap((set) => set ?? []),
      ),
    );
    // Whether any host cannot receive traffic for routed VIPs. The IPv6 query also covers all IPv4 outages.
    this.#hasOutage = this.#hosts.some(({ facts }) => outageOf(facts, 'v6') !== undefined);
  }

  /** Whether another host is booting, and so may soon be able to acquire the VIPs of drained hosts. */
  get isAnotherBooting(): boolean {
    const { others = [] } = this.snapshot;
    return others.some(({ isUsable, isBooting, isDrained }) => isUsable && isBooting && !isDrained);
  }

  /** Whether the load balancer that lbd replaces still has a BGP session on some live host. */
  get isAnyAwaitingSession(): boolean {
    return this.#hosts.some(awaitsSession);
  }

  /** Names the VIP's hosts on which the load balancer that lbd replaces still has a BGP session; empty if there are none. */
  waitingHostsText(address: VipConstraints): string {
    return this.memoize(address, 'waiting', () => {
      const hosts = this.eligibleHosts(address).filter(
        (host) => awaitsSession(host) && this.reachOf(host, address) !== 'none',
      );
      return summarizeNames(new Set(hosts.map(({ name }) => name)));
    });
  }

  /** Whether every host that would advertise the VIP still waits for a BGP session. */
  areAllWaiting(address: VipConstraints): boolean {
    return this.memoize(address, 'all-waiting', () =>
      this.servingHosts(address).every(
        (host) => awaitsSession(host) || this.reachOf(host, address) === 'none',
      ),
    );
  }

  /** The same hosts, but those whose lbd has just disappeared count as unusable. No VIP may be handed to such a host. */
  get withoutAbsent(): EligibleHosts {
    const { others } = this.snapshot;
    this.#withoutAbsent ??= others?.some(({ isAbsent }) => isAbsent)
      ? new EligibleHosts({
          ...this.snapshot,
          others: others.map((host) =>
            host.isAbsent ? { ...host, isUsable: false, isAbsent: false } : host,
          ),
        })
      : this;
    return this.#withoutAbsent;
  }

  /** Whether this host serves the VIP only temporarily, until a higher-priority host has its BGP sessions or its lbd back. */
  awaitsBetterHost(address: VipConstraints): boolean {
    const standing = standingOf(address, this.rankedHostOf(this.snapshot.self));
    if (standing.tier === TIER.normal || standing.tier === TIER.checkFailing) return false;
    const willTakeOver = (host: HostState) =>
      host.isUsable &&
      displaces(address, this.rankedHostOf(host), standing) &&
      (this.reachOf(host, address) === 'down' || this.canReplace(host, this.snapshot.self, address));
    return this.memoize(address, 'route awaited', () => this.#someCandidate(address, willTakeOver));
  }

  /** How many BGP peers would get the VIP's route from `host`: all, some or none, or `down` if its sessions or link are down. */
  reachOf(host: HostState, { ip }: VipConstraints): Reach {
    if (outageOf(host.facts, familyOf(ip)) !== undefined) return 'down';
    const routeClass = this.snapshot.routeClasses?.get(ip);
    if (routeClass === undefined) return 'all';
    if (host === this.snapshot.self) return routeClass.isUp ? routeClass.peers : 'down';
    return reachOf(host.facts, [...routeClass.scopes, vipScope(ip)]);
  }

  /** Whether this host may rank last for some VIPs because of doubts about its forwarding. */
  get hasDoubtsHere(): boolean {
    return this.rankedHostOf(this.snapshot.self).conditions.doubts.rows.length > 0;
  }

  /** This host's priority tier for the VIPs of Services. */
  get tierHere(): number {
    return hostTierOf(this.rankedHostOf(this.snapshot.self));
  }

  doubtOf(host: HostState, address: VipConstraints): Doubt | undefined {
    return doubtOf(address, this.rankedHostOf(host));
  }

  /** The hosts that serve a routed VIP. VIPs without constraints of their own share one array. */
  servingHosts(address: VipConstraints): readonly HostState[] {
    const serves = (host: HostState) => this.#ineligibilityOf(host, address) === undefined;
    return this.memoize(address, 'serving', () => this.candidates(address).filter(serves));
  }

  /** Why this host does not serve the VIP; undefined if it does. */
  ineligibilityHere(address: VipConstraints): ConditionName | undefined {
    return this.#ineligibilityOf(this.snapshot.self, address);
  }

  /** False for a `Local` Service whose endpoints are all on this host's node. Needs no knowledge of the other hosts. */
  allowsOtherNodes({ nodes }: VipConstraints): boolean {
    return nodes?.values().some((node) => node !== this.snapshot.self.node) ?? true;
  }

  /** Whether another host serves the VIP; undefined while the other hosts are not known. */
  isServedByOthers(address: VipConstraints): boolean | undefined {
    const { self, others } = this.snapshot;
    if (address.nodes?.size === 0) return false;
    if (others === undefined) return undefined;
    const serves = (host: HostState) => host !== self && this.#ineligibilityOf(host, address) === undefined;
    return this.memoize(address, 'others serve', () => this.#someCandidate(address, serves));
  }

  /**
   * The other hosts to which routers may send the VIP's traffic: those that serve it, and drained ones, whose routes outlast the start
   * of the drain. VIPs without constraints of their own share one array.
   */
  otherReceivers(address: VipConstraints): readonly HostState[] {
    const mayReceive = (host: HostState) => {
      const ineligibility = this.#ineligibilityOf(host, address);
      return host !== this.snapshot.self && (ineligibility === undefined || ineligibility === 'drained');
    };
    return this.memoize(address, 'receivers', () => this.candidates(address).filter(mayReceive));
  }

  /** Whether the host gossips that it serves this VIP, which has node selectors. Undefined if it gossips no list of selectors. */
  gossipsServing(host: HostState, address: VipConstraints): boolean | undefined {
    const { ip, nodes, choice } = address;
    if (choice === undefined) return undefined;
    const rank = this.rankOf(host, address);
    const confirms = confirmsServing(host.facts, choice, rank);
    if (!confirms || rank === 0) return confirms;
    return servesAsStandby(host.facts, { ip, choice, isLocal: nodes !== undefined });
  }

  /**
   * Whether hosts serve the VIP, but its traffic reaches none of them. Having no BGP peer is an outage only if the cluster relies on
   * lbd's BGP speaker. Otherwise lbd assumes that another program advertises the route.
   */
  isInOutage(address: VipConstraints): boolean {
    if (this.snapshot.others === undefined || (!this.#hasOutage && this.#isAdvertisedByAll(address)))
      return false;
    const serves = (host: HostState) => this.#ineligibilityOf(host, address) === undefined;
    const family = familyOf(address.ip);
    const receivesTraffic = (host: HostState) =>
      outageOf(host.facts, family) === undefined && !this.advertisesToNoPeer(host, address) && serves(host);
    return this.memoize(
      address,
      family,
      () => !this.#someCandidate(address, receivesTraffic) && this.#someCandidate(address, serves),
    );
  }

  /** Whether `host` advertises the VIP to no peer, although the cluster relies on lbd's BGP speaker. */
  advertisesToNoPeer(host: HostState, address: VipConstraints): boolean {
    const routeClass = this.snapshot.routeClasses?.get(address.ip);
    if (routeClass === undefined || this.reachOf(host, address) !== 'none') return false;
    return this.memoize({ ...address, nodes: undefined }, 'has speaker', () => {
      const isBlocked =
        routeClass.isBlocked === true ||
        this.#hosts.some(({ facts }) => facts.blockedRoutes?.has(routeClass.key));
      return this.#hasBgpSpeaker(routeClass) || (isBlocked && !this.#hasExternalRouting());
    });
  }

  /**
   * Whether nothing advertises the routed VIP: neither lbd on any host, nor another routing daemon. A live host counts as advertising
   * until it gossips otherwise.
   */
  isUnadvertised(address: VipConstraints): boolean {
    const routeClass = this.snapshot.routeClasses?.get(address.ip);
    if (routeClass?.peers !== 'none') return false;
    const advertisesNothing = (host: HostState) =>
      !host.isUsable || reachOf(host.facts, routeClass.scopes) === 'none';
    return this.memoize(
      { ...address, nodes: undefined, rule: undefined },
      'unadvertised',
      () =>
        !this.#hasBgpSpeaker(routeClass) &&
        !this.#hasExternalRouting() &&
        this.snapshot.others?.every(advertisesNothing) === true,
    );
  }

  /** Whether some host, even a dead or stopped one, has a BGP peer that would get the routes of this group of VIPs. */
  #hasBgpSpeaker({ peers, scopes }: RouteClass): boolean {
    const { others = [], stoppedHostFacts = [] } = this.snapshot;
    const wouldAdvertise = (facts: Facts) => facts.hasBgpPeers && reachOf(facts, scopes) !== 'none';
    return (
      peers !== 'none' ||
      others.some(({ facts }) => wouldAdvertise(facts)) ||
      stoppedHostFacts.some(wouldAdvertise)
    );
  }

  #hasExternalRouting(): boolean {
    const allFacts = [...this.#hosts.map(({ facts }) => facts), ...(this.snapshot.stoppedHostFacts ?? [])];
    return allFacts.some(({ hasExternalRouting }) => hasExternalRouting);
  }

  /** Each host with why it may not serve the VIP, for `lbctl explain`. `onlyEndpointHosts` omits hosts without a `Local` endpoint. */
  ineligibilities(
    address: VipConstraints,
    onlyEndpointHosts = false,
  ): readonly (readonly [HostState, ConditionName | undefined])[] {
    const hosts = onlyEndpointHosts ? this.candidates(address) : this.#hosts;
    return hosts.map((host) => [host, this.#ineligibilityOf(host, address)]);
  }

  #ineligibilityOf(host: HostState, address: VipConstraints): ConditionName | undefined {
    const ineligibility = this.baseIneligibilityOf(host, address);
    return ineligibility ?? (this.#isOutranked(host, address) ? 'not-preferred' : undefined);
  }

  /** Why `host` may not serve the VIP, apart from preferences. */
  baseIneligibilityOf(host: HostState, address: VipConstraints): ConditionName | undefined {
    const hasBetter = (standing: Standing) => {
      const { tier, doubt, beatenBy } = standing;
      // A host with a failing health check drops the VIP's traffic, so its replacement needs no minimum of BGP peers.
      const minReach = tier === TIER.checkFailing ? 0 : this.reachNeededBy(host, address);
      // A host that released its VIPs because its Node was deleted keeps them released, even if all other Nodes are deleted too.
      const isRetired = tier === TIER.unhealthyNode && host.facts.isRetired === true;
      const cacheKey = `${tier} ${doubt} ${beatenBy} ${minReach} ${isRetired}`;
      return this.memoize(address, cacheKey, () =>
        this.#hasBetterHost(address, standing, minReach, isRetired),
      );
    };
    return host.isUsable ? ineligibilityOf(address, this.rankedHostOf(host), hasBetter) : 'gone';
  }

  /** Whether `other` advertises the VIP to as many BGP peers as `host` (all, some or none), so that a move loses no routes. */
  canReplace(other: HostState, host: HostState, address: VipConstraints): boolean {
    return REACHES.indexOf(this.reachOf(other, address)) >= this.reachNeededBy(host, address);
  }

  /**
   * The share of BGP peers (an index into `REACHES`) that a host must advertise to before it can replace `host`. This host's sessions
   * count even while briefly down, because they come up soon after a restart.
   */
  reachNeededBy(host: HostState, address: VipConstraints): number {
    if (outageOf(host.facts, familyOf(address.ip)) !== undefined) return 0;
    const ownReach =
      host === this.snapshot.self ? this.snapshot.routeClasses?.get(address.ip)?.peers : undefined;
    return REACHES.indexOf(ownReach ?? this.reachOf(host, address));
  }

  #isAdvertisedByAll({ ip }: VipConstraints): boolean {
    const routeClass = this.snapshot.routeClasses?.get(ip);
    if (routeClass === undefined) return true;
    const scopes = [...routeClass.scopes, vipScope(ip)];
    return routeClass.peers !== 'none' && !scopes.some(this.#isLimitedOnOthers);
  }

  /** The hosts that may serve the VIP, whether or not they are preferred. */
  eligibleHosts(address: VipConstraints): readonly HostState[] {
    return this.candidates(address).filter((host) => this.baseIneligibilityOf(host, address) === undefined);
  }

  /** Whether `host` must leave the VIP to a preferred host that serves it. False while `host` gossips that it still serves the VIP. */
  #isOutranked(host: HostState, address: VipConstraints): boolean {
    const rank = this.rankOf(host, address);
    if (rank === 0 || this.gossipsServing(host, address)) return false;
    const bestRank = this.memoize(address, `best rank ${this.reachNeededBy(host, address)}`, () =>
      this.eligibleHosts(address)
        .filter((other) => !other.isDrained && !other.isBooting && this.confirmsSelectors(other, address))
        .filter((other) => this.canReplace(other, host, address))
        .reduce((least, other) => Math.min(least, this.rankOf(other, address)), Number.POSITIVE_INFINITY),
    );
    return bestRank < rank;
  }

  /**
   * Whether `host` confirms the VIP's selectors: it serves the VIP, or will add it when it has to. Without gossip, nothing shows that
   * another node runs lbd or is alive.
   */
  confirmsSelectors(host: HostState, address: VipConstraints): boolean {
    const { facts } = host;
    if (facts === UNKNOWN_HOST_FACTS || outageOf(facts, familyOf(address.ip)) !== undefined) return false;
    return (address.choice && confirmsServing(facts, address.choice, this.rankOf(host, address))) !== false;
  }

  /** The host's rank by the VIP's preferred node selectors; 0 is best. */
  rankOf(host: HostState, { choice }: VipConstraints): number {
    return preferenceRank(choice, this.snapshot.rules.labels?.get(host.node));
  }

  /** Caches a result for all VIPs with the same node selectors and BGP peers. A VIP with constraints of its own is not cached. */
  memoize<Result>(address: VipConstraints, queryName: string, compute: () => Result): Result {
    if (address.nodes !== undefined || address.rule !== undefined || this.#hasOwnFacts(address.ip))
      return compute();
    const routeClass = this.snapshot.routeClasses?.get(address.ip);
    if (routeClass !== undefined && this.#isLimitedOnOthers(vipScope(address.ip))) return compute();
    const cacheKey = `${queryName} ${familyOf(address.ip)} ${routeClass?.key}`;
    const results = this.#resultCache.get(address.choice) ?? new Map<string, unknown>();
    this.#resultCache.set(address.choice, results);
    if (!results.has(cacheKey)) results.set(cacheKey, compute());
    return results.get(cacheKey) as Result;
  }

  /** Whether a host that displaces one of this standing can take the VIP. That host must advertise to enough BGP peers (`minReach`). */
  #hasBetterHost(address: VipConstraints, standing: Standing, minReach: number, isRetired: boolean): boolean {
    // The other hosts are not known yet. A booting or drained host then assumes that another host can take the VIP.
    if (this.snapshot.others === undefined && standing.tier >= TIER.drained)
      return this.allowsOtherNodes(address);
    return this.#someCandidate(
      address,
      (host) =>
        host.isUsable &&
        displaces(
          address,
          this.rankedHostOf(host),
          isRetired && !host.facts.isRetired ? { ...standing, tier: TIER.drained } : standing,
        ) &&
        REACHES.indexOf(this.reachOf(host, address)) >= minReach,
    );
  }

  rankedHostOf(host: HostState): RankedHost {
    const rankedHost = this.#rankedHosts.get(host) ?? rankedHostOf(host, this.snapshot.rules);
    this.#rankedHosts.set(host, rankedHost);
    return rankedHost;
  }

  /** All hosts, dead ones too, or for a `Local` Service those with an endpoint. */
  candidates({ nodes }: VipConstraints): readonly HostState[] {
    return nodes === undefined ? this.#hosts : [...nodes].flatMap((node) => this.#byNode.get(node) ?? []);
  }

  /** Whether any host that could serve the VIP satisfies `predicate`. Builds no list, because there may be a thousand hosts. */
  #someCandidate({ nodes }: VipConstraints, predicate: (host: HostState) => boolean): boolean {
    if (nodes === undefined) return this.#hosts.some(predicate);
    return nodes.values().some((node) => this.#byNode.get(node)?.some(predicate));
  }
}

function awaitsSession({ isUsable, facts }: HostState): boolean {
  return isUsable && facts.awaitsBgpSession === true;
}
