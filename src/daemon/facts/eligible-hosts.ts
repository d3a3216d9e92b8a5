import {
  type AddressFacts,
  type Contender,
  contenderOf,
  type HostFacts,
  mayTake,
  type NodeRules,
  type Obstacle,
  obstacleOf,
  type Reluctance,
} from '../../election/ownership/obstacle.ts';
import { outageOf } from '../../election/wire/unready.ts';
import { type Family, familyOf } from '../../lib/ip.ts';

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
  /** What `#has()` found for addresses that need no certain host: the same for thousands of them. */
  readonly #found = new Map<Reluctance, boolean>();
  /** The same for `isServedByOthers()`. */
  #doOthersServe: boolean | undefined;
  /** The same for `isInOutage()`. */
  readonly #areAllOut: Partial<Record<Family, boolean>> = {};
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
    if (needsCertainHosts(address)) return this.#someNear(address, serves);
    this.#doOthersServe ??= others.some(serves);
    return this.#doOthersServe;
  }

  /** Whether there are hosts that serve the address, and each of them has an outage. */
  isInOutage(address: AddressFacts): boolean {
    if (!this.#hasOutage || this.facts.others === undefined) return false;
    const serves = (host: HostFacts) => this.#obstacle(host, address) === undefined;
    const family = familyOf(address.ip);
    const works = (host: HostFacts) => outageOf(host.unready, family) === undefined && serves(host);
    const areAllOut = () => !this.#someNear(address, works) && this.#someNear(address, serves);
    if (needsCertainHosts(address)) return areAllOut();
    this.#areAllOut[family] ??= areAllOut();
    return this.#areAllOut[family];
  }

  /** Each host with what speaks against it, for people who ask. `isNear`: only those with an endpoint of a bound address. */
  obstacles(address: AddressFacts, isNear = false): readonly (readonly [HostFacts, Obstacle | undefined])[] {
    const hosts = isNear ? this.#near(address) : this.#all;
    return hosts.map((host) => [host, this.#obstacle(host, address)]);
  }

  #obstacle(host: HostFacts, address: AddressFacts): Obstacle | undefined {
    return obstacleOf(host, address, this.facts.rules, true, (than) => this.#has(address, than));
  }

  /** Whether a host may serve the address, and is less reluctant `than` that. */
  #has(address: AddressFacts, than: Reluctance): boolean {
    if (needsCertainHosts(address)) return this.#find(address, than);
    const found = this.#found.get(than) ?? this.#find(address, than);
    this.#found.set(than, found);
    return found;
  }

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

function needsCertainHosts({ nodes, rule }: AddressFacts): boolean {
  return nodes !== undefined || rule !== undefined;
}
