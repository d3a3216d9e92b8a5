import type { AddressPlacement } from '../../../election/ownership/eligibility.ts';
import type { MemberName, SegmentKey } from '../../../election/types.ts';
import { hashText } from '../../../election/wire/rank.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { beyondDistinct } from '../../../lib/fair-share.ts';
import { compareIps, familyOf, type Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { assignTestPorts } from '../common/connectivity-test-ports.ts';
import { type BucketHost, type SearchedHost, searchOf, sharesOf } from './buckets.ts';
import type { TrialVip } from './connectivity-test-vips.ts';
import type { SearchedAddress, SearchOrder, SearchRules } from './nft/search-table.ts';
import type { HostShares, SpreadPortEntry, SpreadRules, TrialPort } from './nft/spread-table.ts';
import type { SpreadPort } from './spread-ports.ts';
import { isEbpfProxy, type SpreadTag } from './tags.ts';

/**
 * Which host serves which connections to the addresses that hosts serve together, as rules for the kernel. The owner of an address needs to
 * know who has a share now; every host needs to know where a connection may be that it does not have. Pure.
 */

/** A host with a NIC in the subnet of an address. */
export type NearHost = SearchedHost & { readonly mac: Mac };

/** A node without lbd. `isThere`: it answers the owner. `mac`: it answers this host. `isLast`: others come before it. */
export type PlainNode = BucketHost & {
  readonly isThere: boolean;
  readonly isLast: boolean;
  readonly mac: Mac | undefined;
};

/**
 * `other-settings`: its lbd has another `[local] spread`, or is older. Then the owner serves all connections alone. `untried`: it has not shown
 * yet that clients get its answers. `blocked`: they do not. `cilium` and `calico` take packets there before lbd's rules.
 */
export type SpreadObstacle = Exclude<SpreadTag, 'able'>;

/** A VIP of this host at which other hosts run their trials. */
type TrialTarget = Pick<SpreadAddress, 'nic' | 'hosts'> & Pick<TrialVip, 'ip' | 'takenPorts'>;

export type SpreadAddress = {
  readonly ip: Ip;
  /** Whose share of the limits it uses (`tenantOf()`). */
  readonly tenant: string;
  readonly ports: readonly SpreadPort[];
  readonly owner: MemberName;
  /** With `nodes`, only hosts with an endpoint serve it, so its hosts can be others than those of the next address. */
  readonly place: AddressPlacement;
  /** Nodes whose hosts leave their shares to others, which the election does not know yet, and why. */
  readonly yieldingNodes: ReadonlyMap<string, string>;
  /** `limitSets()` has taken its sharers away. */
  readonly isLimited?: boolean;
  /** The policy is Local, and this host has never known which hosts have endpoints. As the owner, it serves all connections. */
  readonly isUnclear?: boolean;
  /** This host's NIC in the subnet. */
  readonly nic: { readonly ifIndex: IfIndex; readonly name: string };
  readonly subnet: SegmentKey;
  /** This host answers for the address, or did a moment ago. */
  readonly isHere: boolean;
  /** The hosts that may have the address, also those whose answers do not reach clients while another host has it. */
  readonly able: ReadonlySet<MemberName>;
  /** The hosts that get new connections; empty: the owner serves all of them. */
  readonly spreadHosts: ReadonlySet<MemberName>;
  /** Hosts that get none only because of the preferences for labels. */
  readonly outranked?: ReadonlySet<MemberName>;
  /** Why a host in the subnet gets none, though it may own the address. */
  readonly obstacles: ReadonlyMap<MemberName, SpreadObstacle>;
  /** All hosts in the subnet, this one among them. */
  readonly hosts: readonly NearHost[];
  /** Those of them that may have connections. */
  readonly searched: readonly NearHost[];
  /** The host that served the address alone last. It has connections of all buckets, whatever its place in their orders. */
  readonly loneHost: MemberName;
  /** The nodes without lbd that serve it while they are there. Empty unless the owner is no node. */
  readonly nodes: readonly PlainNode[];
};

/**
 * The hosts that get new connections; none: the owner serves them alone. `able`: the hosts that may serve the address. `isClear`: lbd knows these.
 */
export function spreadHostsOf(
  able: ReadonlySet<MemberName>,
  obstacles: ReadonlyMap<MemberName, SpreadObstacle>,
  owner: MemberName,
  isClear: boolean,
): ReadonlySet<MemberName> {
  const ofOwner = obstacles.get(owner);
  const areAgreed = !obstacles.values().some((obstacle) => obstacle === 'other-settings');
  if (isClear && areAgreed && !isEbpfProxy(ofOwner)) {
    const spreadHosts = able.difference(obstacles);
    if (spreadHosts.size > 0) return spreadHosts;
  }
  if (ofOwner !== 'no-node') return new Set();
  // Such an owner can only pass connections on. A node that has not been tried is better than none.
  const isHopeless = (name: MemberName) => ['no-node', 'blocked'].includes(obstacles.get(name) ?? '');
  return new Set([...able].filter((name) => !isHopeless(name)));
}

/** Adds the nodes without lbd that are there. Those that are `isLast` get connections only when nobody else can serve the address. */
export function withPlainNodes(
  spreadHosts: ReadonlySet<MemberName>,
  nodes: readonly PlainNode[],
): ReadonlySet<MemberName> {
  const there = nodes.filter(({ isThere }) => isThere);
  const first = there.filter(({ isLast }) => !isLast);
  const chosen = spreadHosts.size + first.length > 0 ? first : there;
  return spreadHosts.union(new Set(chosen.map(({ name }) => name)));
}

/**
 * The hosts with the best preference rank. Ranks before `ownerRank` come last: a preferred host gets connections again when it gets
 * the VIP back, so a flapping one does not move shares either.
 */
export function mostPreferred(
  hosts: ReadonlySet<MemberName>,
  rankOf: (host: MemberName) => number,
  ownerRank: number,
): ReadonlySet<MemberName> {
  const byRank = Map.groupBy(hosts, rankOf);
  const ranks = [...byRank.keys()].sort((left, right) => left - right);
  return new Set(byRank.get(ranks.find((rank) => rank >= ownerRank) ?? ranks[0] ?? 0));
}

/** Whether endpoints or labels give the VIP other hosts than the rest of its subnet. */
export function hasOwnHosts({ nodes, choice }: SpreadAddress['place']): boolean {
  return (nodes ?? choice) !== undefined;
}

/** The hosts that get new connections, with those without lbd. A host on which lbd has ended may be in both lists. */
export function bucketHostsOf({
  hosts,
  nodes,
  spreadHosts,
}: Pick<SpreadAddress, 'hosts' | 'nodes' | 'spreadHosts'>): readonly BucketHost[] {
  const plain = new Set(nodes.map(({ name }) => name));
  return [...hosts.filter(({ name }) => !plain.has(name)), ...nodes].filter(({ name }) =>
    spreadHosts.has(name),
  );
}

export type SpreadPlan = { readonly spread: SpreadRules; readonly search: SearchRules };

/** Limit of different sets of hosts to search, for the kernel's sake. Beyond it, all hosts of the subnet are searched. */
const ORDERS_MAX = 32;
/** Limit of different sets of hosts for the VIPs of one owner in one IP family. */
const SETS_MAX = 64;

/**
 * Beyond that limit, the owner serves a VIP alone, or gives all its connections to one host if it cannot serve any. Tenants share the limit
 * fairly. Within a tenant the lowest VIPs keep their hosts, so all hosts find the same.
 */
export function limitSets(all: readonly SpreadAddress[], limit = SETS_MAX): readonly SpreadAddress[] {
  const local = all.filter(({ place, spreadHosts }) => hasOwnHosts(place) && spreadHosts.size > 1);
  const byOwner = Map.groupBy(local, ({ owner, ip }) => `${owner} ${familyOf(ip)}`).values();
  const limited = new Set(byOwner.flatMap((own) => beyondSets(own, limit, ({ spreadHosts }) => spreadHosts)));
  if (limited.size === 0) return all;
  return all.map((address) => {
    if (!limited.has(address)) return address;
    const { ip, owner, spreadHosts, obstacles } = address;
    const left = obstacles.get(owner) === 'no-node' ? oneOf(spreadHosts, ip) : new Set<MemberName>();
    return { ...address, spreadHosts: left, isLimited: true };
  });
}

/**
 * Limits what only this host's tables have to hold: the sets of hosts to search, and the sets that it prepares for VIPs of other owners.
 * Beyond the second limit, one host gets the VIP's connections from a failover until the next plan.
 */
export function limitRules(all: readonly SpreadAddress[], self: MemberName): readonly SpreadAddress[] {
  const fewer = all.filter(({ searched, hosts }) => searched.length < hosts.length);
  const searchAll = beyondSets(fewer, ORDERS_MAX, ({ searched }) => searched.map(({ name }) => name));
  const prepared = all.filter((address) => {
    const { isHere, place, owner, spreadHosts } = address;
    const isCounted = owner === self && spreadHosts.size > 0;
    return isHere && hasOwnHosts(place) && !isCounted && targetsOf(address).size > 1;
  });
  const toOneHost = beyondSets(prepared, SETS_MAX, targetsOf);
  if (searchAll.size + toOneHost.size === 0) return all;
  return all.map((address) => ({
    ...address,
    ...(searchAll.has(address) && { searched: address.hosts }),
    ...(toOneHost.has(address) && { spreadHosts: oneOf(targetsOf(address), address.ip) }),
  }));
}

function beyondSets(
  addresses: readonly SpreadAddress[],
  limit: number,
  hostsOf: (address: SpreadAddress) => Iterable<MemberName>,
): ReadonlySet<SpreadAddress> {
  if (addresses.length <= limit) return new Set();
  return beyondDistinct(
    addresses.toSorted((left, right) => compareIps(left.ip, right.ip)),
    limit,
    ({ tenant }) => tenant,
    (address) => `${address.subnet} ${[...hostsOf(address)].sort()}`,
  );
}

function oneOf(hosts: ReadonlySet<MemberName>, ip: Ip): ReadonlySet<MemberName> {
  const at = hashText(ip) % hosts.size;
  return new Set([...hosts].sort().slice(at, at + 1));
}

/**
 * Up to so many hosts, a packet can visit all of them. So hosts search by a seed of their own, and find each connection also while their
 * gossip keys differ. Among more hosts they search by the seed of the shares: a connection is on the first host of its bucket, or was before
 * the hosts changed.
 */
export const VISITED_MAX = 8;
const SEARCH_SEED = 0;

/** Makes one plan: `add()` each address of `limitRules()`, then `finish()`. */
export class SpreadPlanner {
  /** Few addresses have hosts of their own. */
  readonly shares: Interned<HostShares>;
  readonly orders: Interned<Omit<SearchOrder, 'seed'> & { readonly areMany: boolean }>;
  readonly #ports: SpreadPortEntry[] = [];
  readonly #searched: SearchedAddress[] = [];
  readonly #nics = new Map<IfIndex, string>();
  readonly #macs = new Set<Mac>();

  /** `before`: the last planner, which has computed most of the same. */
  constructor(before?: SpreadPlanner) {
    this.shares = new Interned(before?.shares);
    this.orders = new Interned(before?.orders);
  }

  add(address: SpreadAddress): void {
    const { ip, nic, hosts, searched } = address;
    const family = familyOf(ip);
    const keyOf = (some: readonly BucketHost[]): string => `${family} ${nic.ifIndex} ${namesOf(some)}`;
    const by = address.ports.every((port) => port.by === 'client') ? 'client' : 'connection';
    // While no other host has had a share, the last owner has all connections: the table `lbd` passes packets on to it.
    if (searched.some((host) => host.ip !== undefined && host.search !== 'never')) {
      const areMany = hosts.length > VISITED_MAX;
      const order = this.orders.indexOf(keyOf(searched), () => ({ family, areMany, ...searchOf(searched) }));
      this.#searched.push({ ip, ifIndex: nic.ifIndex, by, order, lone: loneHostOf(address) });
    }
    for (const { ip: other, mac } of hosts) if (other !== undefined) this.#macs.add(mac);
    if (!address.isHere) return;
    for (const { mac } of address.nodes) if (mac !== undefined) this.#macs.add(mac);
    this.#nics.set(nic.ifIndex, nic.name);
    const spreadHosts = bucketHostsOf({ ...address, spreadHosts: targetsOf(address) });
    if (spreadHosts.every((host) => host.ip === undefined)) return;
    const shares = this.shares.indexOf(keyOf(spreadHosts), () => ({
      family,
      ifIndex: nic.ifIndex,
      buckets: sharesOf(spreadHosts),
    }));
    for (const { protocol, port, by } of address.ports) this.#ports.push({ ip, protocol, port, by, shares });
  }

  /** `seed`: the same on all hosts. */
  finish(seed: number, trials: readonly TrialTarget[] = []): SpreadPlan {
    for (const { nic } of trials) this.#nics.set(nic.ifIndex, nic.name);
    return {
      spread: {
        seed,
        nics: [...this.#nics].map(([ifIndex, name]) => ({ ifIndex, name })),
        macs: [...this.#macs].sort(),
        shares: this.shares.values,
        ports: this.#ports,
        trials: trials.flatMap(trialsAt),
      },
      search: {
        orders: this.orders.values.map(({ areMany, ...order }) => ({
          ...order,
          seed: areMany ? seed : SEARCH_SEED,
        })),
        addresses: this.#searched,
      },
    };
  }
}

/**
 * The hosts to which this one forwards new connections. If it is not a node, it needs some even while another owner serves the VIP alone:
 * it may take the VIP over before its next plan, and would refuse all connections.
 */
function targetsOf({
  spreadHosts,
  able,
  obstacles,
  hosts,
  isLimited,
}: SpreadAddress): ReadonlySet<MemberName> {
  const self = hosts.find(({ ip }) => ip === undefined)?.name;
  if (spreadHosts.size > 0 || isLimited === true || self === undefined) return spreadHosts;
  return spreadHostsOf(able, obstacles, self, false);
}

/**
 * The host to ask first. Its place in the order may be beyond the reach of a packet, and when sharing begins, hosts before it may lack their
 * rules. It has to begin the search for other connections. An owner that shares connections out does, whatever this host has heard of it.
 */
function loneHostOf({ hosts, loneHost, owner }: SpreadAddress): Ip | undefined {
  const host = hosts.length > 2 ? hosts.find(({ name }) => name === loneHost) : undefined;
  return host?.search === 'passes-on' || (host?.search === 'never' && loneHost === owner)
    ? host.ip
    : undefined;
}

function trialsAt({ ip, nic, hosts, takenPorts }: TrialTarget): readonly TrialPort[] {
  const ports = assignTestPorts(hosts.map(({ name }) => name));
  const taken = new Set(takenPorts);
  const isFree = (port: number): boolean => !taken.has(port);
  return hosts.flatMap(({ name, ip: host }) =>
    host === undefined
      ? []
      : (ports.get(name) ?? []).filter(isFree).map((port) => ({ ip, ifIndex: nic.ifIndex, port, host })),
  );
}

/** Values that several addresses have in common, each computed once. */
class Interned<Value> {
  readonly #values = new Map<string, Value>();
  readonly #indexes = new Map<string, number>();
  #before: ReadonlyMap<string, Value>;

  constructor(before: Interned<Value> | undefined) {
    this.#before = before === undefined ? new Map() : before.#values;
    // A chain of all earlier plans would stay in memory.
    if (before !== undefined) before.#before = new Map();
  }

  get values(): readonly Value[] {
    return [...this.#values.values()];
  }

  indexOf(key: string, make: () => Value): number {
    const index = this.#indexes.get(key);
    if (index !== undefined) return index;
    this.#values.set(key, this.#before.get(key) ?? make());
    this.#indexes.set(key, this.#indexes.size);
    return this.#indexes.size - 1;
  }
}

type NamedHost = BucketHost & Partial<SearchedHost>;

/** Thousands of addresses have the same hosts. */
const texts = new WeakMap<NamedHost, string>();

function namesOf(hosts: readonly NamedHost[]): string {
  return hosts.map(textOf).sort().join();
}

function textOf(host: NamedHost): string {
  const known = texts.get(host);
  if (known !== undefined) return known;
  const { name, weight, ip, search } = host;
  const text = `${name}=${weight}@${ip} ${search}`;
  texts.set(host, text);
  return text;
}
