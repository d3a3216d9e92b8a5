import { excludingSelector, preferenceRank } from '../../election/ownership/node-choice.ts';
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
  type Reluctance,
} from '../../election/ownership/obstacle.ts';
import type { NodeChoice } from '../../election/types.ts';
import { saysItServes } from '../../election/wire/serving-tags.ts';
import { outageOf, UNHEARD } from '../../election/wire/unready.ts';
import { familyOf } from '../../lib/ip.ts';

/** The hosts as one plan sees them. A snapshot: what explains an address later is what decided about it. */
export type HostsFacts = {
  readonly self: HostFacts;
  /** The other hosts; undefined while lbd cannot know them. */
  readonly others: readonly HostFacts[] | undefined;
  readonly rules: NodeRules;
};

/** Decides which hosts may serve each virtual address. Looks at a host only when an address depends on it. */
export class EligibleHosts {
  readonly facts: HostsFacts;
  readonly #all: readonly HostFacts[];
  readonly #byNode: ReadonlyMap<string, readonly HostFacts[]>;
  readonly #contenders = new Map<HostFacts, Contender>();
  /** Answers for addresses that differ only in their selectors: the same for thousands of them. */
  readonly #answers = new Map<NodeChoice | undefined, Map<string | number, unknown>>();
  readonly #hasOutage: boolean;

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
      const others = this.#eligible(address).filter((host) => host !== this.facts.self);
      const hasIt = (host: HostFacts) =>
        this.#confirms(host, address) ||
        (address.choice && saysItServes(host.unready, address.choice, 'unranked'));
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

  /** Whether there are hosts that serve the address, and each of them has an outage. */
  isInOutage(address: AddressFacts): boolean {
    if (!this.#hasOutage || this.facts.others === undefined) return false;
    const serves = (host: HostFacts) => this.#obstacle(host, address) === undefined;
    const family = familyOf(address.ip);
    const works = (host: HostFacts) => outageOf(host.unready, family) === undefined && serves(host);
    return this.#shared(
      address,
      family,
      () => !this.#someNear(address, works) && this.#someNear(address, serves),
    );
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
    const hasBetter = (than: Reluctance) => this.#shared(address, than, () => this.#find(address, than));
    return obstacleOf(host, address, this.facts.rules, true, hasBetter);
  }

  #eligible(address: AddressFacts): readonly HostFacts[] {
    return this.#near(address).filter((host) => this.#beforePreference(host, address) === undefined);
  }

  /** Whether a preferred host serves the address. Another host that still confirms it is waiting to withdraw it. */
  #isOutranked(host: HostFacts, address: AddressFacts): boolean {
    const { choice } = address;
    const rank = this.#rankOf(host, address);
    if (choice === undefined || rank === 0 || saysItServes(host.unready, choice, rank)) return false;
    const best = this.#shared(address, 'best rank', () =>
      this.#eligible(address)
        .filter((other) => !other.isDrained && !other.isBooting && this.#confirms(other, address))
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

  /** Computes the answer once for all addresses with the same selectors, unless endpoints or a list of hosts also decide. */
  #shared<Answer>(address: AddressFacts, question: string | number, compute: () => Answer): Answer {
    if (address.nodes !== undefined || address.rule !== undefined) return compute();
    const answers = this.#answers.get(address.choice) ?? new Map<string | number, unknown>();
    this.#answers.set(address.choice, answers);
    if (!answers.has(question)) answers.set(question, compute());
    return answers.get(question) as Answer;
  }

  /** Whether a host may serve the address, and is less reluctant `than` that. */
  #find(address: AddressFacts, than: Reluctance): boolean {
    const { self, others } = this.facts;
    // A host that boots or is drained leaves its addresses to hosts that it does not know. One with a bad Node does not.
    if (others === undefined && than >= 2)
      return address.nodes?.values().some((node) => node !== self.node) ?? true;
    return this.#someNear(
      address,
      (host) => host.isUsable && mayTake(address, this.#contenderOf(host), than),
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
