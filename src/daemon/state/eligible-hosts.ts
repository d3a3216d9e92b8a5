import type { PeerReach } from '../../bgp/types.ts';
import {
  type HostState,
  type Ineligibility,
  ineligibilityOf,
  mayAcquire,
  type NodeRules,
  ownIneligibilityOf,
  type PriorityTier,
  type RankedHost,
  rankedHostOf,
  TIER,
  tierFor,
  type VipConstraints,
} from '../../election/ownership/ineligibility.ts';
import { excludingSelector, preferenceRank } from '../../election/ownership/node-choice.ts';
import type { NodeChoice } from '../../election/types.ts';
import { type MemberTags, mergeTags, outageOf, UNKNOWN_HOST_TAGS } from '../../election/wire/member-tags.ts';
import {
  hasReachTag,
  isBlockedIn,
  REACHES,
  type Reach,
  reachOf,
  type Scopes,
  vipScope,
} from '../../election/wire/route-tags.ts';
import { confirmsServing } from '../../election/wire/serving-tags.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';

/** A class of routed VIPs that BGP rules treat alike, and which peers would get their routes from this host. */
export type RouteClass = PeerReach & { readonly key: string; readonly scopes: Scopes };

/** A snapshot of all hosts for one reconciliation, so that `explain` later shows the inputs that the decision used. */
export type HostsSnapshot = {
  readonly self: HostState;
  /** The other hosts; undefined while they are not known. */
  readonly others: readonly HostState[] | undefined;
  readonly rules: NodeRules;
  /** The last gossip tags of hosts whose lbd was stopped. */
  readonly stopped?: readonly MemberTags[] | undefined;
  /** The route class of each routed VIP. A VIP without a class counts as advertised by every host that has no outage. */
  readonly classes?: ReadonlyMap<Ip, RouteClass>;
};

/** Decides which hosts may serve each routed VIP. Evaluates a host only when a VIP depends on it. */
export class EligibleHosts {
  readonly snapshot: HostsSnapshot;
  readonly #hosts: readonly HostState[];
  readonly #byNode: ReadonlyMap<string, readonly HostState[]>;
  readonly #contenders = new Map<HostState, RankedHost>();
  /** Cached results by node selectors and query. Thousands of VIPs share the same result. */
  readonly #resultCache = new Map<NodeChoice | undefined, Map<string, unknown>>();
  readonly #hasOutage: boolean;
  /** The union of the gossip tags of all other hosts. */
  #tags: MemberTags | undefined;
  #withoutAbsent: EligibleHosts | undefined;

  constructor(snapshot: HostsSnapshot) {
    this.snapshot = snapshot;
    this.#hosts = [snapshot.self, ...(snapshot.others ?? [])];
    this.#byNode = Map.groupBy(this.#hosts, ({ node }) => node);
    // Query IPv6, because every kind of outage affects it.
    this.#hasOutage = this.#hosts.some(({ tags }) => outageOf(tags, 'v6') !== undefined);
  }

  /** Whether another host is booting, and so may soon be able to acquire the VIPs of drained hosts. */
  get isAnotherBooting(): boolean {
    const { others = [] } = this.snapshot;
    return others.some(({ isUsable, isBooting, isDrained }) => isUsable && isBooting && !isDrained);
  }

  /** The same snapshot with absent hosts marked unusable. A host must not release a VIP to a host whose lbd is not running. */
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

  /** Whether this host serves the VIP only until a higher-priority host can, whose BGP sessions are down or whose lbd is restarting. */
  awaitsRoute(address: VipConstraints): boolean {
    const tier = tierFor(address, this.#contenderOf(this.snapshot.self));
    if (tier === TIER.normal || tier === TIER.checkFailing) return false;
    const willTakeOver = (host: HostState) =>
      host.isUsable &&
      mayAcquire(address, this.#contenderOf(host), tier) &&
      (this.reachOf(host, address) === 'down' || this.#canReplace(host, this.snapshot.self, address));
    return this.#memoize(address, 'route awaited', () => this.#someCandidate(address, willTakeOver));
  }

  /** Whether another host gossips that it serves the VIP as a preferred node. Works without Node labels. */
  isServedByPreferred(address: VipConstraints): boolean {
    const { choice } = address;
    const { self } = this.snapshot;
    const serves = (host: HostState) =>
      host.isUsable &&
      choice?.preferred.some((_, rank) => confirmsServing(host.tags, choice, rank)) === true &&
      this.#canReplace(host, self, address);
    return this.#memoize(address, 'preferred serves', () => this.#someCandidate(address, serves));
  }

  /** Which BGP peers would get the VIP's route from `host`. */
  reachOf(host: HostState, { ip }: VipConstraints): Reach {
    if (outageOf(host.tags, familyOf(ip)) !== undefined) return 'down';
    const routeClass = this.snapshot.classes?.get(ip);
    if (routeClass === undefined) return 'all';
    if (host === this.snapshot.self) return routeClass.isUp ? routeClass.peers : 'down';
    return reachOf(host.tags, [...routeClass.scopes, vipScope(ip)]);
  }

  /** Why this host does not serve the VIP; undefined if it does. */
  ineligibilityHere(address: VipConstraints): Ineligibility | undefined {
    return this.#ineligibilityOf(this.snapshot.self, address);
  }

  /** Whether another host serves the VIP; undefined while the other hosts are not known. */
  isServedByOthers(address: VipConstraints): boolean | undefined {
    const { self, others } = this.snapshot;
    if (address.nodes?.size === 0) return false;
    if (others === undefined) return undefined;
    const serves = (host: HostState) => host !== self && this.#ineligibilityOf(host, address) === undefined;
    return this.#memoize(address, 'others serve', () => this.#someCandidate(address, serves));
  }

  /** Whether this host could serve the VIP if node selectors were ignored. */
  couldServeHere(address: VipConstraints): boolean {
    const withoutSelectors = { ...address, choice: undefined };
    return ownIneligibilityOf(withoutSelectors, this.#contenderOf(this.snapshot.self)) === undefined;
  }

  /** Whether other hosts are eligible for a VIP with selectors, but none has confirmed that it serves the VIP. */
  awaitsOthers(address: VipConstraints): boolean {
    return this.#memoize(address, 'awaited', () => {
      const { self, rules } = this.snapshot;
      const others = this.#eligibleHosts(address).filter((host) => host !== self);
      // A node that lost its label hands over even to a node without a BGP peer, because the operator chose that node.
      const isSelected = excludingSelector(address.choice, rules.labels?.get(self.node)) === undefined;
      const servesVip = (host: HostState) =>
        (isSelected ? this.#canReplace(host, self, address) : this.reachOf(host, address) !== 'down') &&
        (this.#confirmsServing(host, address) ||
          (address.choice && confirmsServing(host.tags, address.choice, 'unranked')));
      return others.length > 0 && !others.some(servesVip);
    });
  }

  /** Whether an undrained host with preferred labels exists. If so, and this host serves the VIP, the preferred host has failed. */
  hasPreferredHost(address: VipConstraints): boolean {
    const { self, rules } = this.snapshot;
    const isPreferred = (host: HostState) =>
      !host.isDrained &&
      this.#rankOf(host, address) < this.#rankOf(self, address) &&
      excludingSelector(address.choice, rules.labels?.get(host.node)) === undefined;
    return this.#memoize({ ...address, nodes: undefined }, 'has preferred', () =>
      this.#hosts.some(isPreferred),
    );
  }

  /**
   * Whether hosts serve the VIP but no traffic reaches any of them. A missing BGP peer counts as an outage only if some host, even a
   * dead one, would advertise the route. Otherwise another program is assumed to advertise it.
   */
  isInOutage(address: VipConstraints): boolean {
    if (this.snapshot.others === undefined || (!this.#hasOutage && this.#isAdvertisedByAll(address)))
      return false;
    const serves = (host: HostState) => this.#ineligibilityOf(host, address) === undefined;
    const family = familyOf(address.ip);
    const receivesTraffic = (host: HostState) =>
      outageOf(host.tags, family) === undefined && !this.advertisesToNoPeer(host, address) && serves(host);
    return this.#memoize(
      address,
      family,
      () => !this.#someCandidate(address, receivesTraffic) && this.#someCandidate(address, serves),
    );
  }

  /** Whether `host` advertises the VIP to no peer, although the cluster relies on lbd's BGP speaker. */
  advertisesToNoPeer(host: HostState, address: VipConstraints): boolean {
    const routeClass = this.snapshot.classes?.get(address.ip);
    if (routeClass === undefined || this.reachOf(host, address) !== 'none') return false;
    return this.#memoize({ ...address, nodes: undefined }, 'has speaker', () => {
      const isBlocked = routeClass.isBlocked === true || isBlockedIn(this.#tagsOfOthers(), routeClass.scopes);
      return this.#hasSpeaker(routeClass) || (isBlocked && !this.#hasExternalRouting());
    });
  }

  /**
   * Whether no host advertises the VIP, would do so, or reports that another program does. A live host counts as advertising until it
   * reports otherwise, which an older lbd never does.
   */
  isUnadvertised(address: VipConstraints): boolean {
    const routeClass = this.snapshot.classes?.get(address.ip);
    if (routeClass?.peers !== 'none') return false;
    const advertisesNothing = (host: HostState) =>
      !host.isUsable || reachOf(host.tags, routeClass.scopes) === 'none';
    return this.#memoize(
      { ...address, nodes: undefined, rule: undefined },
      'unadvertised',
      () =>
        !this.#hasSpeaker(routeClass) &&
        !this.#hasExternalRouting() &&
        this.snapshot.others?.every(advertisesNothing) === true,
    );
  }

  /** Whether some host, even a dead or stopped one, has a peer that would get these routes. */
  #hasSpeaker({ peers, scopes }: RouteClass): boolean {
    const { others = [], stopped = [] } = this.snapshot;
    const wouldAdvertise = (tags: MemberTags) => tags.hasPeers && reachOf(tags, scopes) !== 'none';
    return (
      peers !== 'none' || others.some(({ tags }) => wouldAdvertise(tags)) || stopped.some(wouldAdvertise)
    );
  }

  #hasExternalRouting(): boolean {
    const lists = [...this.#hosts.map(({ tags }) => tags), ...(this.snapshot.stopped ?? [])];
    return lists.some(({ hasExternalRouting }) => hasExternalRouting);
  }

  /** Each host with its ineligibility, for `explain`. With `onlyEndpointHosts`, only hosts that have an endpoint of a `Local` VIP. */
  ineligibilities(
    address: VipConstraints,
    onlyEndpointHosts = false,
  ): readonly (readonly [HostState, Ineligibility | undefined])[] {
    const hosts = onlyEndpointHosts ? this.#candidates(address) : this.#hosts;
    return hosts.map((host) => [host, this.#ineligibilityOf(host, address)]);
  }

  #ineligibilityOf(host: HostState, address: VipConstraints): Ineligibility | undefined {
    const ineligibility = this.#baseIneligibilityOf(host, address);
    return ineligibility ?? (this.#isOutranked(host, address) ? 'not-preferred' : undefined);
  }

  #baseIneligibilityOf(host: HostState, address: VipConstraints): Ineligibility | undefined {
    const hasBetter = (tier: PriorityTier) => {
      // A failing health check always withdraws the route, because traffic to this host would be lost.
      const minReach = tier === TIER.checkFailing ? 0 : this.#reachNeededBy(host, address);
      // Without this, deleting the last healthy Node would make all hosts with a deleted Node advertise again.
      const isRetired = tier === TIER.unhealthyNode && host.tags.isRetired;
      const cacheKey = `${tier} ${minReach} ${isRetired}`;
      return this.#memoize(address, cacheKey, () => this.#hasBetterHost(address, tier, minReach, isRetired));
    };
    return ineligibilityOf(host, address, this.snapshot.rules, true, hasBetter);
  }

  /** Whether `other` reaches at least as many peers as `host`, so that routers lose nothing if the VIP moves. */
  #canReplace(other: HostState, host: HostState, address: VipConstraints): boolean {
    return REACHES.indexOf(this.reachOf(other, address)) >= this.#reachNeededBy(host, address);
  }

  /**
   * The reach that a replacement for `host` needs, as an index into `REACHES`. Sessions that are down lower it only once they count
   * as an outage: after a restart, they are about to come up.
   */
  #reachNeededBy(host: HostState, address: VipConstraints): number {
    if (outageOf(host.tags, familyOf(address.ip)) !== undefined) return 0;
    const ownReach = host === this.snapshot.self ? this.snapshot.classes?.get(address.ip)?.peers : undefined;
    return REACHES.indexOf(ownReach ?? this.reachOf(host, address));
  }

  #isAdvertisedByAll({ ip }: VipConstraints): boolean {
    const routeClass = this.snapshot.classes?.get(ip);
    if (routeClass === undefined) return true;
    const tags = this.#tagsOfOthers();
    const scopes = [...routeClass.scopes, vipScope(ip)];
    return routeClass.peers !== 'none' && !scopes.some((scope) => hasReachTag(tags, scope));
  }

  #tagsOfOthers(): MemberTags {
    this.#tags ??= mergeTags(this.snapshot.others?.map(({ tags }) => tags) ?? []);
    return this.#tags;
  }

  #eligibleHosts(address: VipConstraints): readonly HostState[] {
    return this.#candidates(address).filter((host) => this.#baseIneligibilityOf(host, address) === undefined);
  }

  /** Whether a preferred host serves the VIP. A host that still gossips that it serves the VIP is only waiting to withdraw it. */
  #isOutranked(host: HostState, address: VipConstraints): boolean {
    const { choice } = address;
    const rank = this.#rankOf(host, address);
    if (choice === undefined || rank === 0 || confirmsServing(host.tags, choice, rank)) return false;
    const bestRank = this.#memoize(address, `best rank ${this.#reachNeededBy(host, address)}`, () =>
      this.#eligibleHosts(address)
        .filter((other) => !other.isDrained && !other.isBooting && this.#confirmsServing(other, address))
        .filter((other) => this.#canReplace(other, host, address))
        .reduce((least, other) => Math.min(least, this.#rankOf(other, address)), Number.POSITIVE_INFINITY),
    );
    return bestRank < rank;
  }

  /** Whether `host` confirms that it serves the VIP. Without gossip, nothing shows that another node runs lbd or is alive. */
  #confirmsServing(host: HostState, address: VipConstraints): boolean {
    const { tags } = host;
    if (tags === UNKNOWN_HOST_TAGS || outageOf(tags, familyOf(address.ip)) !== undefined) return false;
    return (address.choice && confirmsServing(tags, address.choice, this.#rankOf(host, address))) !== false;
  }

  #rankOf(host: HostState, { choice }: VipConstraints): number {
    return preferenceRank(choice, this.snapshot.rules.labels?.get(host.node));
  }

  /** Caches a result for all VIPs with the same selectors and route class, unless endpoints, a host list or a tag also affect it. */
  #memoize<Result>(address: VipConstraints, topic: string, compute: () => Result): Result {
    if (address.nodes !== undefined || address.rule !== undefined) return compute();
    const routeClass = this.snapshot.classes?.get(address.ip);
    if (routeClass !== undefined && hasReachTag(this.#tagsOfOthers(), vipScope(address.ip))) return compute();
    const cacheKey = `${topic} ${routeClass?.key ?? familyOf(address.ip)}`;
    const results = this.#resultCache.get(address.choice) ?? new Map<string, unknown>();
    this.#resultCache.set(address.choice, results);
    if (!results.has(cacheKey)) results.set(cacheKey, compute());
    return results.get(cacheKey) as Result;
  }

  /** Whether an eligible host has a better priority tier than `tier`, and a reach of at least `minReach`. */
  #hasBetterHost(address: VipConstraints, tier: PriorityTier, minReach: number, isRetired: boolean): boolean {
    const { self, others } = this.snapshot;
    // While the other hosts are unknown, a booting or drained host assumes that one exists. A host with an unhealthy Node does not.
    if (others === undefined && tier >= TIER.drained)
      return address.nodes?.values().some((node) => node !== self.node) ?? true;
    return this.#someCandidate(
      address,
      (host) =>
        host.isUsable &&
        mayAcquire(
          address,
          this.#contenderOf(host),
          isRetired && !host.tags.isRetired ? TIER.drained : tier,
        ) &&
        REACHES.indexOf(this.reachOf(host, address)) >= minReach,
    );
  }

  #contenderOf(host: HostState): RankedHost {
    const contender = this.#contenders.get(host) ?? rankedHostOf(host, this.snapshot.rules);
    this.#contenders.set(host, contender);
    return contender;
  }

  #candidates({ nodes }: VipConstraints): readonly HostState[] {
    return nodes === undefined ? this.#hosts : [...nodes].flatMap((node) => this.#byNode.get(node) ?? []);
  }

  /** Tests the hosts with endpoints without building a list: there may be a thousand, and the first usually decides. */
  #someCandidate({ nodes }: VipConstraints, predicate: (host: HostState) => boolean): boolean {
    if (nodes === undefined) return this.#hosts.some(predicate);
    return nodes.values().some((node) => this.#byNode.get(node)?.some(predicate));
  }
}
