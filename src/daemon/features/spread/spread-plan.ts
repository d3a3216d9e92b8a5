import type { VipPlacement } from '../../../election/ownership/eligibility.ts';
import type { MemberName, SegmentKey } from '../../../election/types.ts';
import { hashText } from '../../../election/wire/rank.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { itemsOverKeyLimit } from '../../../lib/fair-share.ts';
import { compareIps, familyOf, type Ip } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { assignTestPorts } from '../common/connectivity-test-ports.ts';
import { type BucketHost, type SearchedHost, searchHopsOf, sharesOf } from './buckets.ts';
import type { TestVip } from './connectivity-test-vips.ts';
import type { SearchedAddress, SearchOrder, SearchRules } from './nft/search-table.ts';
import type { HostShares, SpreadPortEntry, SpreadRules, TestPort } from './nft/spread-table.ts';
import type { SpreadPort } from './spread-ports.ts';
import { isEbpfProxy, type SpreadTag } from './tags.ts';

/** Plans the rules for active-active VIPs: where the owner sends new connections, and where each host searches for unknown ones. */

/** A host with a NIC in a VIP's subnet. */
export type SubnetHost = SearchedHost & { readonly mac: Mac };

/** A node without lbd. `isUp`: the owner can reach it. `mac` is set if this host can. `isLastResort`: other hosts take precedence. */
export type PlainNode = BucketHost & {
  readonly isUp: boolean;
  readonly isLastResort: boolean;
  readonly mac: Mac | undefined;
};

/**
 * Why a host gets no share. `other-settings`: it has a different `[local] spread` or an older lbd, so the owner serves alone.
 * `untried` and `blocked`: its connectivity test is pending or failed. `cilium` and `calico`: eBPF bypasses lbd's rules.
 */
export type SpreadBlocker = Exclude<SpreadTag, 'able'>;

/** A VIP of this host that other hosts use for their connectivity tests. */
type OwnTestVip = Pick<SpreadAddress, 'nic' | 'hosts'> & Pick<TestVip, 'ip' | 'servicePorts'>;

export type SpreadAddress = {
  readonly ip: Ip;
  /** The tenant whose share of the limits the VIP uses (`tenantOf()`). */
  readonly tenant: string;
  readonly ports: readonly SpreadPort[];
  readonly owner: MemberName;
  /** Where the VIP may be. If `nodes` is set, only hosts with an endpoint serve it, so its hosts may differ from other VIPs'. */
  readonly placement: VipPlacement;
  /** Unhealthy Nodes that the election does not know yet, from the saved record, each with the reason. */
  readonly unhealthyNodes: ReadonlyMap<string, string>;
  /** Whether `limitSets()` has reduced the VIP to a single host. */
  readonly isLimited?: boolean;
  /** The policy is `Local`, and this host has never known the endpoints. If it is the owner, it serves all connections. */
  readonly lacksEndpoints?: boolean;
  /** This host's NIC in the VIP's subnet. */
  readonly nic: { readonly ifIndex: IfIndex; readonly name: string };
  readonly subnet: SegmentKey;
  /** Whether this host owns the VIP, did a moment ago, or prepares rules for it because it is not a node. */
  readonly isHere: boolean;
  /** The hosts that are eligible for the VIP, including those whose replies do not reach clients under another owner. */
  readonly eligible: ReadonlySet<MemberName>;
  /** The hosts that get new connections. If empty, the owner serves them all. */
  readonly spreadHosts: ReadonlySet<MemberName>;
  /** Hosts that get no connections only because other hosts match a preferred node selector. */
  readonly outranked?: ReadonlySet<MemberName>;
  /** For each host in the subnet that gets no share although it may own the VIP, the reason. */
  readonly blockers: ReadonlyMap<MemberName, SpreadBlocker>;
  /** All hosts in the subnet, including this one. */
  readonly hosts: readonly SubnetHost[];
  /** The hosts that may have connections to the VIP, and so are searched. */
  readonly searched: readonly SubnetHost[];
  /** The host that last served the VIP alone. It has connections in all buckets, whatever its position in their orders. */
  readonly loneHost: MemberName;
  /** The nodes without lbd that serve the VIP while they are up. Empty if the owner is a node. */
  readonly nodes: readonly PlainNode[];
};

/** The hosts that get new connections, or none if the owner serves alone. `isEligibilityKnown` is false while endpoints are unknown. */
export function spreadHostsOf(
  eligible: ReadonlySet<MemberName>,
  blockers: ReadonlyMap<MemberName, SpreadBlocker>,
  owner: MemberName,
  isEligibilityKnown: boolean,
): ReadonlySet<MemberName> {
  const ownerBlocker = blockers.get(owner);
  const areAgreed = !blockers.values().some((blocker) => blocker === 'other-settings');
  if (isEligibilityKnown && areAgreed && !isEbpfProxy(ownerBlocker)) {
    const spreadHosts = eligible.difference(blockers);
    if (spreadHosts.size > 0) return spreadHosts;
  }
  if (ownerBlocker !== 'no-node') return new Set();
  // An owner that is not a node can only forward connections, so an untested node is better than none.
  const cannotServe = (name: MemberName) => ['no-node', 'blocked'].includes(blockers.get(name) ?? '');
  return new Set([...eligible].filter((name) => !cannotServe(name)));
}

/** Adds the nodes without lbd that are up. Last-resort nodes are added only if no other host can serve the VIP. */
export function withPlainNodes(
  spreadHosts: ReadonlySet<MemberName>,
  nodes: readonly PlainNode[],
): ReadonlySet<MemberName> {
  const upNodes = nodes.filter(({ isUp }) => isUp);
  const regular = upNodes.filter(({ isLastResort }) => !isLastResort);
  const chosen = spreadHosts.size + regular.length > 0 ? regular : upNodes;
  return spreadHosts.union(new Set(chosen.map(({ name }) => name)));
}

/** The best-ranked hosts. Ranks better than `ownerRank` come last until the failback, so that a flapping host moves no shares. */
export function mostPreferred(
  hosts: ReadonlySet<MemberName>,
  rankOf: (host: MemberName) => number,
  ownerRank: number,
): ReadonlySet<MemberName> {
  const byRank = Map.groupBy(hosts, rankOf);
  const ranks = [...byRank.keys()].sort((left, right) => left - right);
  return new Set(byRank.get(ranks.find((rank) => rank >= ownerRank) ?? ranks[0] ?? 0));
}

/** Whether endpoints or node selectors give the VIP different hosts from the rest of its subnet. */
export function hasOwnHosts({ nodes, choice }: SpreadAddress['placement']): boolean {
  return (nodes ?? choice) !== undefined;
}

/** The hosts and nodes without lbd that get new connections. A host whose lbd has stopped may be in both lists, and counts once. */
export function bucketHostsOf(
  vip: Pick<SpreadAddress, 'hosts' | 'nodes' | 'spreadHosts'>,
): readonly BucketHost[] {
  const { hosts, nodes, spreadHosts } = vip;
  const plain = new Set(nodes.map(({ name }) => name));
  return [...hosts.filter(({ name }) => !plain.has(name)), ...nodes].filter(({ name }) =>
    spreadHosts.has(name),
  );
}

export type SpreadPlan = { readonly spread: SpreadRules; readonly search: SearchRules };

/** Maximum number of distinct search orders in the kernel. Beyond it, all hosts of the subnet are searched. */
const MAX_ORDERS = 32;
/** Maximum number of distinct host sets for the VIPs of one owner in one IP family. */
const MAX_HOST_SETS = 64;

/**
 * Beyond `limit` distinct host sets, the owner serves a VIP alone, or sends it all to one host if the owner is not a node. Tenants
 * share the limit fairly. Within a tenant the lowest VIPs keep their hosts, so all hosts agree.
 */
export function limitSets(all: readonly SpreadAddress[], limit = MAX_HOST_SETS): readonly SpreadAddress[] {
  const ownSets = all.filter(({ placement, spreadHosts }) => hasOwnHosts(placement) && spreadHosts.size > 1);
  const byOwner = Map.groupBy(ownSets, ({ owner, ip }) => `${owner} ${familyOf(ip)}`).values();
  const limited = new Set(byOwner.flatMap((own) => beyondSets(own, limit, ({ spreadHosts }) => spreadHosts)));
  if (limited.size === 0) return all;
  return all.map((address) => {
    if (!limited.has(address)) return address;
    const { ip, owner, spreadHosts, blockers } = address;
    const remaining =
      blockers.get(owner) === 'no-node' ? pickOneHost(spreadHosts, ip) : new Set<MemberName>();
    return { ...address, spreadHosts: remaining, isLimited: true };
  });
}

/**
 * Applies the limits of this host's own tables: the search orders, and the host sets prepared for other owners' VIPs. Beyond the
 * second, one host gets all of a VIP's connections between a failover and the next plan.
 */
export function limitRules(all: readonly SpreadAddress[], self: MemberName): readonly SpreadAddress[] {
  const narrowed = all.filter(({ searched, hosts }) => searched.length < hosts.length);
  const searchAll = beyondSets(narrowed, MAX_ORDERS, ({ searched }) => searched.map(({ name }) => name));
  const prepared = all.filter((address) => {
    const { isHere, placement, owner, spreadHosts } = address;
    const isCounted = owner === self && spreadHosts.size > 0;
    return isHere && hasOwnHosts(placement) && !isCounted && targetsOf(address).size > 1;
  });
  const toOneHost = beyondSets(prepared, MAX_HOST_SETS, targetsOf);
  if (searchAll.size + toOneHost.size === 0) return all;
  return all.map((address) => ({
    ...address,
    ...(searchAll.has(address) && { searched: address.hosts }),
    ...(toOneHost.has(address) && { spreadHosts: pickOneHost(targetsOf(address), address.ip) }),
  }));
}

function beyondSets(
  addresses: readonly SpreadAddress[],
  limit: number,
  hostsOf: (address: SpreadAddress) => Iterable<MemberName>,
): ReadonlySet<SpreadAddress> {
  if (addresses.length <= limit) return new Set();
  return itemsOverKeyLimit(
    addresses.toSorted((left, right) => compareIps(left.ip, right.ip)),
    limit,
    ({ tenant }) => tenant,
    (address) => `${address.subnet} ${[...hostsOf(address)].sort()}`,
  );
}

function pickOneHost(hosts: ReadonlySet<MemberName>, ip: Ip): ReadonlySet<MemberName> {
  const at = hashText(ip) % hosts.size;
  return new Set([...hosts].sort().slice(at, at + 1));
}

/**
 * The number of hosts that a packet can visit. Up to this many, the search uses a fixed seed, so it works even while gossip keys
 * differ. With more, it uses the seed of the shares, so that it begins at the host that most likely has the connection.
 */
export const MAX_VISITED_HOSTS = 8;
const SEARCH_SEED = 0;

/** Builds one `SpreadPlan`. Call `add()` for each VIP that `limitRules()` returns, then `finish()`. */
export class SpreadPlanner {
  /** Interned, because few VIPs have their own set of hosts. */
  readonly shares: Interned<HostShares>;
  readonly orders: Interned<Omit<SearchOrder, 'seed'> & { readonly hasManyHosts: boolean }>;
  readonly #ports: SpreadPortEntry[] = [];
  readonly #searched: SearchedAddress[] = [];
  readonly #nics = new Map<IfIndex, string>();
  readonly #macs = new Set<Mac>();

  /** Reuses the results of the `previous` planner, which are mostly the same. */
  constructor(previous?: SpreadPlanner) {
    this.shares = new Interned(previous?.shares);
    this.orders = new Interned(previous?.orders);
  }

  add(address: SpreadAddress): void {
    const { ip, nic, hosts, searched } = address;
    const family = familyOf(ip);
    const keyOf = (hostSet: readonly BucketHost[]): string => `${family} ${nic.ifIndex} ${namesOf(hostSet)}`;
    const by = address.ports.every((port) => port.by === 'client') ? 'client' : 'connection';
    // Until another host has had a share, the previous owner has all connections, and the table `lbd` forwards to it.
    if (searched.some((host) => host.ip !== undefined && host.search !== 'never')) {
      const hasManyHosts = hosts.length > MAX_VISITED_HOSTS;
      const order = this.orders.indexOf(keyOf(searched), () => ({
        family,
        hasManyHosts,
        ...searchHopsOf(searched),
      }));
      this.#searched.push({ ip, ifIndex: nic.ifIndex, by, order, loneHost: loneHostOf(address) });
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

  /** `seed` must be the same on all hosts. */
  finish(seed: number, testVips: readonly OwnTestVip[] = []): SpreadPlan {
    for (const { nic } of testVips) this.#nics.set(nic.ifIndex, nic.name);
    return {
      spread: {
        seed,
        nics: [...this.#nics].map(([ifIndex, name]) => ({ ifIndex, name })),
        macs: [...this.#macs].sort(),
        shares: this.shares.values,
        ports: this.#ports,
        testPorts: testVips.flatMap(testPortsOf),
      },
      search: {
        orders: this.orders.values.map(({ hasManyHosts, ...order }) => ({
          ...order,
          seed: hasManyHosts ? seed : SEARCH_SEED,
        })),
        addresses: this.#searched,
      },
    };
  }
}

/**
 * The hosts to which this host forwards new connections. If it is not a node, it needs some even while another owner serves the VIP
 * alone: it may take over before its next plan, and would refuse all connections.
 */
function targetsOf(address: SpreadAddress): ReadonlySet<MemberName> {
  const { spreadHosts, eligible, blockers, hosts, isLimited } = address;
  const self = hosts.find(({ ip }) => ip === undefined)?.name;
  if (spreadHosts.size > 0 || isLimited === true || self === undefined) return spreadHosts;
  return spreadHostsOf(eligible, blockers, self, false);
}

/**
 * The host to search first: its position in the order may be out of a packet's reach, and earlier hosts may still lack rules. It must
 * be able to continue the search for other connections. A distributing owner always can, whatever its gossip says.
 */
function loneHostOf({ hosts, loneHost, owner }: SpreadAddress): Ip | undefined {
  const host = hosts.length > 2 ? hosts.find(({ name }) => name === loneHost) : undefined;
  return host?.search === 'passes-on' || (host?.search === 'never' && loneHost === owner)
    ? host.ip
    : undefined;
}

function testPortsOf({ ip, nic, hosts, servicePorts }: OwnTestVip): readonly TestPort[] {
  const ports = assignTestPorts(hosts.map(({ name }) => name));
  const taken = new Set(servicePorts);
  const isFree = (port: number): boolean => !taken.has(port);
  return hosts.flatMap(({ name, ip: host }) =>
    host === undefined
      ? []
      : (ports.get(name) ?? []).filter(isFree).map((port) => ({ ip, ifIndex: nic.ifIndex, port, host })),
  );
}

/** Deduplicates values that several VIPs share, and computes each only once. */
class Interned<Value> {
  readonly #values = new Map<string, Value>();
  readonly #indexes = new Map<string, number>();
  #previous: ReadonlyMap<string, Value>;

  constructor(previous: Interned<Value> | undefined) {
    this.#previous = previous === undefined ? new Map() : previous.#values;
    // Cut the link, or a chain of all earlier plans would stay in memory.
    if (previous !== undefined) previous.#previous = new Map();
  }

  get values(): readonly Value[] {
    return [...this.#values.values()];
  }

  indexOf(key: string, make: () => Value): number {
    const index = this.#indexes.get(key);
    if (index !== undefined) return index;
    this.#values.set(key, this.#previous.get(key) ?? make());
    this.#indexes.set(key, this.#indexes.size);
    return this.#indexes.size - 1;
  }
}

type NamedHost = BucketHost & Partial<SearchedHost>;

/** Caches each host's key text, because thousands of VIPs have the same hosts. */
const keyTexts = new WeakMap<NamedHost, string>();

function namesOf(hosts: readonly NamedHost[]): string {
  return hosts.map(textOf).sort().join();
}

function textOf(host: NamedHost): string {
  const cached = keyTexts.get(host);
  if (cached !== undefined) return cached;
  const { name, weight, ip, search } = host;
  const text = `${name}=${weight}@${ip} ${search}`;
  keyTexts.set(host, text);
  return text;
}
