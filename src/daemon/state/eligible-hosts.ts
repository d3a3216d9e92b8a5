import type { PeerReach } from '../../bgp/types.ts';
import {
  type AddressFacts,
  type Contender,
  contenderOf,
  type HostFacts,
  lastingObstacle,
  mayTake,
  type NodeRules,
  type Obstacle,
  obstacleOf,
  type PriorityTier,
  reluctanceFor,
  TIER,
} from '../../election/ownership/ineligibility.ts';
import { excludingSelector, preferenceRank } from '../../election/ownership/node-choice.ts';
import type { NodeChoice } from '../../election/types.ts';
import { mergeTags, outageOf, UNHEARD, type Unready } from '../../election/wire/member-tags.ts';
import {
  isBlockedIn,
  mentions,
  REACHES,
  type Reach,
  reachOf,
  type Scopes,
  vipScope,
} from '../../election/wire/route-tags.ts';
import { saysItServes } from '../../election/wire/serving-tags.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';

/** A class of routed VIPs that BGP rules treat alike, and which peers would get their routes from this host. */
export type RouteClass = PeerReach & { readonly key: string; readonly scopes: Scopes };

/** A snapshot of all hosts for one reconciliation, so that `explain` later shows the inputs that the decision used. */
export type HostsFacts = {
  readonly self: HostFacts;
  /** The other hosts; undefined while they are not known. */
  readonly others: readonly HostFacts[] | undefined;
  readonly rules: NodeRules;
  /** The last gossip tags of hosts whose lbd was stopped. */
  readonly stopped?: readonly Unready[] | undefined;
  /** The route class of each routed VIP. A VIP without a class counts as advertised by every host that has no outage. */
  readonly classes?: ReadonlyMap<Ip, RouteClass>;
};

/** Decides which hosts may serve each routed VIP. Evaluates a host only when a VIP depends on it. */
export class EligibleHosts {
  readonly facts: HostsFacts;
  readonly #all: readonly HostFacts[];
  readonly #byNode: ReadonlyMap<string, readonly HostFacts[]>;
  readonly #contenders = new Map<HostFacts, Contender>();
  /** Cached results by node selectors and query. Thousands of VIPs share the same result. */
  readonly #answers = new Map<NodeChoice | undefined, Map<string, unknown>>();
  readonly #hasOutage: boolean;
  /** The union of the gossip tags of all other hosts. */
  #tags: Unready | undefined;
  #present: EligibleHosts | undefined;

  constructor(facts: HostsFacts) {
    this.facts = facts;
    this.#all = [facts.self, ...(facts.others ?? [])];
    this.#byNode = Map.groupBy(this.#all, ({ node }) => node);
    // Query IPv6, because every kind of outage affects it.
    this.#hasOutage = this.#all.some(({ unready }) => outageOf(unready, 'v6') !== undefined);
  }

  /** Whether another host is booting, and so may soon be able to acquire the VIPs of drained hosts. */
  get isAnotherBooting(): boolean {
    const { others = [] } = this.facts;
    return others.some(({ isUsable, isBooting, isDrained }) => isUsable && isBooting && !isDrained);
  }

  /** The same snapshot with absent hosts marked unusable. A host must not release a VIP to a host whose lbd is not running. */
  get present(): EligibleHosts {
    const { others } = this.facts;
    this.#present ??= others?.some(({ isAbsent }) => isAbsent)
      ? new EligibleHosts({
          ...this.facts,
          others: others.map((host) =>
            host.isAbsent ? { ...host, isUsable: false, isAbsent: false } : host,
          ),
        })
      : this;
    return this.#present;
  }

  /** Whether this host serves the VIP only until a higher-priority host can, whose BGP sessions are down or whose lbd is restarting. */
  awaitsRoute(address: AddressFacts): boolean {
    const than = reluctanceFor(address, this.#contenderOf(this.facts.self));
    if (than === TIER.normal || than === TIER.checkFailing) return false;
    const isDue = (host: HostFacts) =>
      host.isUsable &&
      mayTake(address, this.#contenderOf(host), than) &&
      (this.reachOf(host, address) === 'down' || this.#replaces(host, this.facts.self, address));
    return this.#shared(address, 'route awaited', () => this.#someNear(address, isDue));
  }

  /** Whether another host gossips that it serves the VIP as a preferred node. Works without Node labels. */
  isServedByPreferred(address: AddressFacts): boolean {
    const { choice } = address;
    const { self } = this.facts;
    const serves = (host: HostFacts) =>
      host.isUsable &&
      choice?.preferred.some((_, rank) => saysItServes(host.unready, choice, rank)) === true &&
      this.#replaces(host, self, address);
    return this.#shared(address, 'preferred serves', () => this.#someNear(address, serves));
  }

  /** Which BGP peers would get the VIP's route from `host`. */
  reachOf(host: HostFacts, { ip }: AddressFacts): Reach {
    if (outageOf(host.unready, familyOf(ip)) !== undefined) return 'down';
    const known = this.facts.classes?.get(ip);
    if (known === undefined) return 'all';
    if (host === this.facts.self) return known.isUp ? known.peers : 'down';
    return reachOf(host.unready, [...known.scopes, vipScope(ip)]);
  }

  /** Why this host does not serve the VIP; undefined if it does. */
  obstacleHere(address: AddressFacts): Obstacle | undefined {
    return this.#obstacle(this.facts.self, address);
  }

  /** Whether another host serves the VIP; undefined while the other hosts are not known. */
  isServedByOthers(address: AddressFacts): boolean | undefined {
    const { self, others } = this.facts;
    if (address.nodes?.size === 0) return false;
    if (others === undefined) return undefined;
    const serves = (host: HostFacts) => host !== self && this.#obstacle(host, address) === undefined;
    return this.#shared(address, 'others serve', () => this.#someNear(address, serves));
  }

  /** Whether this host could serve the VIP if node selectors were ignored. */
  isAbleHere(address: AddressFacts): boolean {
    return (
      lastingObstacle({ ...address, choice: undefined }, this.#contenderOf(this.facts.self)) === undefined
    );
  }

  /** Whether other hosts are eligible for a VIP with selectors, but none has confirmed that it serves the VIP. */
  awaitsOthers(address: AddressFacts): boolean {
    return this.#shared(address, 'awaited', () => {
      const { self, rules } = this.facts;
      const others = this.#eligible(address).filter((host) => host !== self);
      // A node that lost its label hands over even to a node without a BGP peer, because the operator chose that node.
      const isSelected = excludingSelector(address.choice, rules.labels?.get(self.node)) === undefined;
      const hasIt = (host: HostFacts) =>
        (isSelected ? this.#replaces(host, self, address) : this.reachOf(host, address) !== 'down') &&
        (this.#confirms(host, address) ||
          (address.choice && saysItServes(host.unready, address.choice, 'unranked')));
      return others.length > 0 && !others.some(hasIt);
    });
  }

  /** Whether an undrained host with preferred labels exists. If so, and this host serves the VIP, the preferred host has failed. */
  hasPreferredHost(address: AddressFacts): boolean {
    const { self, rules } = this.facts;
    const isPreferred = (host: HostFacts) =>
      !host.isDrained &&
      this.#rankOf(host, address) < this.#rankOf(self, address) &&
      excludingSelector(address.choice, rules.labels?.get(host.node)) === undefined;
    return this.#shared({ ...address, nodes: undefined }, 'has preferred', () => this.#all.some(isPreferred));
  }

  /**
   * Whether hosts serve the VIP but no traffic reaches any of them. A missing BGP peer counts as an outage only if some host, even a
   * dead one, would advertise the route. Otherwise another program is assumed to advertise it.
   */
  isInOutage(address: AddressFacts): boolean {
    if (this.facts.others === undefined || (!this.#hasOutage && this.#isAdvertisedByAll(address)))
      return false;
    const serves = (host: HostFacts) => this.#obstacle(host, address) === undefined;
    const family = familyOf(address.ip);
    const works = (host: HostFacts) =>
      outageOf(host.unready, family) === undefined && !this.advertisesToNoPeer(host, address) && serves(host);
    return this.#shared(
      address,
      family,
      () => !this.#someNear(address, works) && this.#someNear(address, serves),
    );
  }

  /** Whether `host` advertises the VIP to no peer, although the cluster relies on lbd's BGP speaker. */
  advertisesToNoPeer(host: HostFacts, address: AddressFacts): boolean {
    const known = this.facts.classes?.get(address.ip);
    if (known === undefined || this.reachOf(host, address) !== 'none') return false;
    return this.#shared({ ...address, nodes: undefined }, 'has speaker', () => {
      const isBlocked = known.isBlocked === true || isBlockedIn(this.#tagsOfOthers(), known.scopes);
      return this.#hasSpeaker(known) || (isBlocked && !this.#hasExternalRouting());
    });
  }

  /**
   * Whether no host advertises the VIP, would do so, or reports that another program does. A live host counts as advertising until it
   * reports otherwise, which an older lbd never does.
   */
  isUnadvertised(address: AddressFacts): boolean {
    const known = this.facts.classes?.get(address.ip);
    if (known?.peers !== 'none') return false;
    const isSilent = (host: HostFacts) => !host.isUsable || reachOf(host.unready, known.scopes) === 'none';
    return this.#shared(
      { ...address, nodes: undefined, rule: undefined },
      'unadvertised',
      () =>
        !this.#hasSpeaker(known) &&
        !this.#hasExternalRouting() &&
        this.facts.others?.every(isSilent) === true,
    );
  }

  /** Whether some host, even a dead or stopped one, has a peer that would get these routes. */
  #hasSpeaker({ peers, scopes }: RouteClass): boolean {
    const { others = [], stopped = [] } = this.facts;
    const would = (unready: Unready) => unready.hasPeers && reachOf(unready, scopes) !== 'none';
    return peers !== 'none' || others.some(({ unready }) => would(unready)) || stopped.some(would);
  }

  #hasExternalRouting(): boolean {
    const lists = [...this.#all.map(({ unready }) => unready), ...(this.facts.stopped ?? [])];
    return lists.some(({ hasExternalRouting }) => hasExternalRouting);
  }

  /** Each host with its ineligibility, for `explain`. With `onlyEndpointHosts`, only hosts that have an endpoint of a `Local` VIP. */
  obstacles(address: AddressFacts, isNear = false): readonly (readonly [HostFacts, Obstacle | undefined])[] {
    const hosts = isNear ? this.#near(address) : this.#all;
    return hosts.map((host) => [host, this.#obstacle(host, address)]);
  }

  #obstacle(host: HostFacts, address: AddressFacts): Obstacle | undefined {
    const obstacle = this.#beforePreference(host, address);
    return obstacle ?? (this.#isOutranked(host, address) ? 'not-preferred' : undefined);
  }

  #beforePreference(host: HostFacts, address: AddressFacts): Obstacle | undefined {
    const hasBetter = (than: PriorityTier) => {
      // A failing health check always withdraws the route, because traffic to this host would be lost.
      const least = than === TIER.checkFailing ? 0 : this.#reachNeededBy(host, address);
      // Without this, deleting the last healthy Node would make all hosts with a deleted Node advertise again.
      const isRetired = than === TIER.unhealthyNode && host.unready.isRetired;
      const question = `${than} ${least} ${isRetired}`;
      return this.#shared(address, question, () => this.#find(address, than, least, isRetired));
    };
    return obstacleOf(host, address, this.facts.rules, true, hasBetter);
  }

  /** Whether `other` reaches at least as many peers as `host`, so that routers lose nothing if the VIP moves. */
  #replaces(other: HostFacts, host: HostFacts, address: AddressFacts): boolean {
    return REACHES.indexOf(this.reachOf(other, address)) >= this.#reachNeededBy(host, address);
  }

  /**
   * The reach that a replacement for `host` needs, as an index into `REACHES`. Sessions that are down lower it only once they count
   * as an outage: after a restart, they are about to come up.
   */
  #reachNeededBy(host: HostFacts, address: AddressFacts): number {
    if (outageOf(host.unready, familyOf(address.ip)) !== undefined) return 0;
    const own = host === this.facts.self ? this.facts.classes?.get(address.ip)?.peers : undefined;
    return REACHES.indexOf(own ?? this.reachOf(host, address));
  }

  #isAdvertisedByAll({ ip }: AddressFacts): boolean {
    const known = this.facts.classes?.get(ip);
    if (known === undefined) return true;
    const tags = this.#tagsOfOthers();
    return known.peers !== 'none' && ![...known.scopes, vipScope(ip)].some((scope) => mentions(tags, scope));
  }

  #tagsOfOthers(): Unready {
    this.#tags ??= mergeTags(this.facts.others?.map(({ unready }) => unready) ?? []);
    return this.#tags;
  }

  #eligible(address: AddressFacts): readonly HostFacts[] {
    return this.#near(address).filter((host) => this.#beforePreference(host, address) === undefined);
  }

  /** Whether a preferred host serves the VIP. A host that still gossips that it serves the VIP is only waiting to withdraw it. */
  #isOutranked(host: HostFacts, address: AddressFacts): boolean {
    const { choice } = address;
    const rank = this.#rankOf(host, address);
    if (choice === undefined || rank === 0 || saysItServes(host.unready, choice, rank)) return false;
    const best = this.#shared(address, `best rank ${this.#reachNeededBy(host, address)}`, () =>
      this.#eligible(address)
        .filter((other) => !other.isDrained && !other.isBooting && this.#confirms(other, address))
        .filter((other) => this.#replaces(other, host, address))
        .reduce((least, other) => Math.min(least, this.#rankOf(other, address)), Number.POSITIVE_INFINITY),
    );
    return best < rank;
  }

  /** Whether `host` confirms that it serves the VIP. Without gossip, nothing shows that another node runs lbd or is alive. */
  #confirms(host: HostFacts, address: AddressFacts): boolean {
    const { unready } = host;
    if (unready === UNHEARD || outageOf(unready, familyOf(address.ip)) !== undefined) return false;
    return (address.choice && saysItServes(unready, address.choice, this.#rankOf(host, address))) !== false;
  }

  #rankOf(host: HostFacts, { choice }: AddressFacts): number {
    return preferenceRank(choice, this.facts.rules.labels?.get(host.node));
  }

  /** Caches a result for all VIPs with the same selectors and route class, unless endpoints, a host list or a tag also affect it. */
  #shared<Answer>(address: AddressFacts, topic: string, compute: () => Answer): Answer {
    if (address.nodes !== undefined || address.rule !== undefined) return compute();
    const known = this.facts.classes?.get(address.ip);
    if (known !== undefined && mentions(this.#tagsOfOthers(), vipScope(address.ip))) return compute();
    const question = `${topic} ${known?.key ?? familyOf(address.ip)}`;
    const answers = this.#answers.get(address.choice) ?? new Map<string, unknown>();
    this.#answers.set(address.choice, answers);
    if (!answers.has(question)) answers.set(question, compute());
    return answers.get(question) as Answer;
  }

  /** Whether an eligible host has a better priority tier than `tier`, and a reach of at least `minReach`. */
  #find(address: AddressFacts, than: PriorityTier, least: number, isRetired: boolean): boolean {
    const { self, others } = this.facts;
    // While the other hosts are unknown, a booting or drained host assumes that one exists. A host with an unhealthy Node does not.
    if (others === undefined && than >= TIER.drained)
      return address.nodes?.values().some((node) => node !== self.node) ?? true;
    return this.#someNear(
      address,
      (host) =>
        host.isUsable &&
        mayTake(
          address,
          this.#contenderOf(host),
          isRetired && !host.unready.isRetired ? TIER.drained : than,
        ) &&
        REACHES.indexOf(this.reachOf(host, address)) >= least,
    );
  }

  #contenderOf(host: HostFacts): Contender {
    const known = this.#contenders.get(host) ?? contenderOf(host, this.facts.rules);
    this.#contenders.set(host, known);
    return known;
  }

  #near({ nodes }: AddressFacts): readonly HostFacts[] {
    return nodes === undefined ? this.#all : [...nodes].flatMap((node) => this.#byNode.get(node) ?? []);
  }

  /** Tests the hosts with endpoints without building a list: there may be a thousand, and the first usually decides. */
  #someNear({ nodes }: AddressFacts, fits: (host: HostFacts) => boolean): boolean {
    if (nodes === undefined) return this.#all.some(fits);
    return nodes.values().some((node) => this.#byNode.get(node)?.some(fits));
  }
}
