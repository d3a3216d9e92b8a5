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

/** Routed VIPs that BGP rules cannot tell apart, and which peers would get their routes from this host. */
export type RouteClass = PeerReach & { readonly key: string; readonly scopes: Scopes };

/** The hosts as one plan sees them. A snapshot: what explains an address later is what decided about it. */
export type HostsFacts = {
  readonly self: HostFacts;
  /** The other hosts; undefined while lbd cannot know them. */
  readonly others: readonly HostFacts[] | undefined;
  readonly rules: NodeRules;
  /** The last tags of hosts whose lbd was stopped. */
  readonly stopped?: readonly Unready[] | undefined;
  /** For each routed VIP. A VIP without a class counts as advertised by every host that has no outage. */
  readonly classes?: ReadonlyMap<Ip, RouteClass>;
};

/** Decides which hosts may serve each virtual address. Looks at a host only when an address depends on it. */
export class EligibleHosts {
  readonly facts: HostsFacts;
  readonly #all: readonly HostFacts[];
  readonly #byNode: ReadonlyMap<string, readonly HostFacts[]>;
  readonly #contenders = new Map<HostFacts, Contender>();
  /** Answers for addresses that differ only in their selectors: the same for thousands of them. */
  readonly #answers = new Map<NodeChoice | undefined, Map<string, unknown>>();
  readonly #hasOutage: boolean;
  /** The tags of all other hosts. */
  #tags: Unready | undefined;
  #present: EligibleHosts | undefined;

  constructor(facts: HostsFacts) {
    this.facts = facts;
    this.#all = [facts.self, ...(facts.others ?? [])];
    this.#byNode = Map.groupBy(this.#all, ({ node }) => node);
    // Every outage affects IPv6.
    this.#hasOutage = this.#all.some(({ unready }) => outageOf(unready, 'v6') !== undefined);
  }

  /** Whether another host may soon take addresses of drained hosts: when it has booted and can forward traffic. */
  get isAnotherBooting(): boolean {
    const { others = [] } = this.facts;
    return others.some(({ isUsable, isBooting, isDrained }) => isUsable && isBooting && !isDrained);
  }

  /** The same hosts, with the absent ones as gone. No host gives a VIP up on the word of an lbd that does not run. */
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

  /** Whether this host serves the address only until a less reluctant one can: its sessions are down, or its lbd restarts. */
  awaitsRoute(address: AddressFacts): boolean {
    const than = reluctanceFor(address, this.#contenderOf(this.facts.self));
    if (than === TIER.normal || than === TIER.checkFailing) return false;
    const isDue = (host: HostFacts) =>
      host.isUsable &&
      mayTake(address, this.#contenderOf(host), than) &&
      (this.reachOf(host, address) === 'down' || this.#replaces(host, this.facts.self, address));
    return this.#shared(address, 'route awaited', () => this.#someNear(address, isDue));
  }

  /** Whether another host confirms that it serves the address as a preferred node. This needs no labels. */
  isServedByPreferred(address: AddressFacts): boolean {
    const { choice } = address;
    const { self } = this.facts;
    const serves = (host: HostFacts) =>
      host.isUsable &&
      choice?.preferred.some((_, rank) => saysItServes(host.unready, choice, rank)) === true &&
      this.#replaces(host, self, address);
    return this.#shared(address, 'preferred serves', () => this.#someNear(address, serves));
  }

  /** Which peers get the route from the host if it serves the address. */
  reachOf(host: HostFacts, { ip }: AddressFacts): Reach {
    if (outageOf(host.unready, familyOf(ip)) !== undefined) return 'down';
    const known = this.facts.classes?.get(ip);
    if (known === undefined) return 'all';
    if (host === this.facts.self) return known.isUp ? known.peers : 'down';
    return reachOf(host.unready, [...known.scopes, vipScope(ip)]);
  }

  /** Why this host leaves the address to others, or has to; undefined when it serves it. */
  obstacleHere(address: AddressFacts): Obstacle | undefined {
    return this.#obstacle(this.facts.self, address);
  }

  /** Whether another host serves the address, and does not leave it to this one; undefined while lbd does not know the others. */
  isServedByOthers(address: AddressFacts): boolean | undefined {
    const { self, others } = this.facts;
    if (address.nodes?.size === 0) return false;
    if (others === undefined) return undefined;
    const serves = (host: HostFacts) => host !== self && this.#obstacle(host, address) === undefined;
    return this.#shared(address, 'others serve', () => this.#someNear(address, serves));
  }

  /** Whether this host could serve the address if it had the labels. */
  isAbleHere(address: AddressFacts): boolean {
    return (
      lastingObstacle({ ...address, choice: undefined }, this.#contenderOf(this.facts.self)) === undefined
    );
  }

  /** Whether other hosts may serve an address with selectors, and none of them confirms that it does. */
  awaitsOthers(address: AddressFacts): boolean {
    return this.#shared(address, 'awaited', () => {
      const { self, rules } = this.facts;
      const others = this.#eligible(address).filter((host) => host !== self);
      // A node that lost its label leaves even to one without a peer: the operator has chosen that one.
      const isSelected = excludingSelector(address.choice, rules.labels?.get(self.node)) === undefined;
      const hasIt = (host: HostFacts) =>
        (isSelected ? this.#replaces(host, self, address) : this.reachOf(host, address) !== 'down') &&
        (this.#confirms(host, address) ||
          (address.choice && saysItServes(host.unready, address.choice, 'unranked')));
      return others.length > 0 && !others.some(hasIt);
    });
  }

  /** Whether a host with better labels exists and is not drained. If this host serves the address, that one has failed. */
  hasPreferredHost(address: AddressFacts): boolean {
    const { self, rules } = this.facts;
    const isPreferred = (host: HostFacts) =>
      !host.isDrained &&
      this.#rankOf(host, address) < this.#rankOf(self, address) &&
      excludingSelector(address.choice, rules.labels?.get(host.node)) === undefined;
    return this.#shared({ ...address, nodes: undefined }, 'has preferred', () => this.#all.some(isPreferred));
  }

  /**
   * Whether there are hosts that serve the address, and no traffic reaches any of them. A host without a peer counts only if some host,
   * even a dead one, would advertise the route: otherwise that is the job of another program.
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

  /** Whether the host does not advertise the address, although the cluster relies on lbd to do so. */
  advertisesToNoPeer(host: HostFacts, address: AddressFacts): boolean {
    const known = this.facts.classes?.get(address.ip);
    if (known === undefined || this.reachOf(host, address) !== 'none') return false;
    return this.#shared({ ...address, nodes: undefined }, 'has speaker', () => {
      const isBlocked = known.isBlocked === true || isBlockedIn(this.#tagsOfOthers(), known.scopes);
      return this.#hasSpeaker(known) || (isBlocked && !this.#hasExternalRouting());
    });
  }

  /**
   * Whether no host advertises the address, would do so, or says that another program does. A live host counts as advertising until it
   * says otherwise, as a released lbd never does.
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

  /** Each host with what speaks against it, for people who ask. `isNear`: only those with an endpoint of a bound address. */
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
      // A failing check withdraws the route in any case: its traffic would be lost here.
      const least = than === TIER.checkFailing ? 0 : this.#reachNeededBy(host, address);
      // Otherwise the deletion of the last healthy Node would make all hosts with a deleted one advertise again.
      const isRetired = than === TIER.unhealthyNode && host.unready.isRetired;
      const question = `${than} ${least} ${isRetired}`;
      return this.#shared(address, question, () => this.#find(address, than, least, isRetired));
    };
    return obstacleOf(host, address, this.facts.rules, true, hasBetter);
  }

  /** Whether routers lose nothing if `other` serves the address in place of `host`. */
  #replaces(other: HostFacts, host: HostFacts, address: AddressFacts): boolean {
    return REACHES.indexOf(this.reachOf(other, address)) >= this.#reachNeededBy(host, address);
  }

  /** An index into REACHES. Sessions that are down lower it only once that is an outage: after a restart, they are about to come up. */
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

  /** Whether a preferred host serves the address. Another host that still confirms it is waiting to withdraw it. */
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

  /** Without gossip, nothing shows that another node runs lbd or is alive. */
  #confirms(host: HostFacts, address: AddressFacts): boolean {
    const { unready } = host;
    if (unready === UNHEARD || outageOf(unready, familyOf(address.ip)) !== undefined) return false;
    return (address.choice && saysItServes(unready, address.choice, this.#rankOf(host, address))) !== false;
  }

  #rankOf(host: HostFacts, { choice }: AddressFacts): number {
    return preferenceRank(choice, this.facts.rules.labels?.get(host.node));
  }

  /** Computes the answer once for all addresses with the same selectors and class, unless endpoints, a list of hosts or a tag also decide. */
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

  /** Whether a host may serve the address, is less reluctant `than` that, and has at `least` that reach. */
  #find(address: AddressFacts, than: PriorityTier, least: number, isRetired: boolean): boolean {
    const { self, others } = this.facts;
    // A host that boots or is drained leaves its addresses to hosts that it does not know. One with a bad Node does not.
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

  /** Makes no list: an address may have endpoints on a thousand nodes, and the first one mostly decides. */
  #someNear({ nodes }: AddressFacts, fits: (host: HostFacts) => boolean): boolean {
    if (nodes === undefined) return this.#all.some(fits);
    return nodes.values().some((node) => this.#byNode.get(node)?.some(fits));
  }
}
