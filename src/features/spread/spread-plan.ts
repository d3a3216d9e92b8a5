/** Plans the rules for active-active VIPs: which host gets each new connection, and where packets without a conntrack entry go. */

import type { VipPlacement } from '../../election/ownership/subnet-index.ts';
import type { MemberName, SegmentKey } from '../../election/types.ts';
import type { IfIndex } from '../../iface/types.ts';
import { itemsOverKeyLimit } from '../../lib/fair-share.ts';
import { compareIps, familyOf, type Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { hashText } from '../../placement/rendezvous.ts';
import { assignTestPorts } from '../common/connectivity-test-ports.ts';
import { type BucketHost, hostByBucketOf, type SearchedHost, searchHopsOf } from './buckets.ts';
import type { TestVip } from './connectivity-test-vips.ts';
import { isEbpfProxy, type SpreadAbility } from './facts.ts';
import type { SearchedAddress, SearchOrder, SearchRules } from './nft/search-table.ts';
import type { BucketAssignment, SpreadPortEntry, SpreadRules, TestPort } from './nft/spread-table.ts';
import { portName, type SpreadPort } from './spread-ports.ts';

/** A host with a NIC in a VIP's subnet. */
export type SubnetHost = SearchedHost & { readonly mac: Mac };

/** A node on which lbd is not running. `isUp`: the VIP's owner can reach it. `mac` is known only if this host can reach it. */
export type PlainNode = BucketHost & {
  readonly isUp: boolean;
  readonly isLastResort: boolean;
  readonly mac: Mac | undefined;
};

/**
 * Why a host gets none of a VIP's traffic. `other-settings`: it has a different `[local] spread`, so the owner serves
 * alone. `untried` and `blocked`: its connectivity test is pending or failed. `cilium` and `calico`: eBPF bypasses lbd's rules.
 */
export type SpreadBlocker = Exclude<SpreadAbility, 'able'>;

/** A VIP of this host that other hosts use for their connectivity tests. */
type OwnTestVip = Pick<SpreadAddress, 'nic' | 'hosts'> & Pick<TestVip, 'ip' | 'servicePorts'>;

/** A Service on a shared VIP, with the hosts of its ports. */
export type SpreadService = Pick<SpreadAddress, 'spreadHosts' | 'nodes'> & {
  readonly key: string;
  /** As `portName()` formats them. */
  readonly ports: readonly string[];
  /** Why the Service gets no traffic, or may get none. */
  readonly obstacle?: string;
  /** Set if the Service is over the limit on distinct sets of serving hosts. */
  readonly isLimited?: boolean;
};

/** An active-active VIP, as this host plans it. Each part answers one question. */
export type SpreadAddress = SpreadVip & AllowedHosts & ChosenHosts & HostsToSearch;

/** What is the VIP, and where is it? */
type SpreadVip = {
  readonly ip: Ip;
  /** The VIP's namespace. Namespaces get fair shares of lbd's size limits. */
  readonly tenant: string;
  readonly ports: readonly SpreadPort[];
  /** The host that receives the VIP's packets from clients, and distributes them. */
  readonly owner: MemberName;
  /** This host's NIC in the VIP's subnet, to which the rules apply. */
  readonly nic: { readonly ifIndex: IfIndex; readonly name: string };
  /** The size limits count the same hosts in another subnet as another set, because their IPs differ. */
  readonly subnet: SegmentKey;
  /** Whether this host programs rules to distribute the VIP's traffic: it is or just was the owner, or it has no kube-proxy. */
  readonly isDistributedHere: boolean;
  /** All lbd hosts in the subnet, including this one. The sets below hold only names, and the rules need IPs, MACs and weights. */
  readonly hosts: readonly SubnetHost[];
  /** The nodes without lbd that serve the VIP while they are up. Empty if the owner is a node. */
  readonly nodes: readonly PlainNode[];
};

/** Which hosts could serve it? The status uses these fields to explain why a host gets no connections. */
type AllowedHosts = {
  /** The constraints on which hosts may serve the VIP. If its `nodes` is set, only those hosts have an endpoint and may serve it. */
  readonly placement: VipPlacement;
  /** The unhealthy Nodes from the state file, each with the reason. Used after a restart, until the API server has listed them. */
  readonly unhealthyNodes: ReadonlyMap<string, string>;
  /** Set if the VIP has `externalTrafficPolicy: Local` and its endpoints are unknown here. An owner in this state serves the VIP alone. */
  readonly lacksEndpoints?: boolean;
  /** The hosts that the fields above allow, even if they have a blocker. An owner that is not a node falls back on them. */
  readonly eligible: ReadonlySet<MemberName>;
  /** The hosts in the subnet that cannot take a share of the VIP's traffic, each with the reason, such as a failed test. */
  readonly blockers: ReadonlyMap<MemberName, SpreadBlocker>;
  /** Hosts that get no connections only because other hosts match a preferred node selector. */
  readonly outranked?: ReadonlySet<MemberName>;
};

/** Which hosts get its new connections? The rules in `spread-table.ts` follow from these fields. */
type ChosenHosts = {
  /** Normally `eligible` and the `nodes` that are up, without `blockers` and `outranked`. If empty, the owner serves all connections. */
  readonly spreadHosts: ReadonlySet<MemberName>;
  /** Set if only one host serves the VIP, because its owner has reached the limit on distinct sets of serving hosts. */
  readonly isLimitedToOneHost?: boolean;
  /** Set if the Services that share the VIP have their own hosts. In their order of arrival. */
  readonly services?: readonly SpreadService[];
  /** Overrides `spreadHosts` for some ports of a shared VIP, keyed by `portName()`. The owner serves a port whose set is empty. */
  readonly hostsByPort?: ReadonlyMap<string, ReadonlySet<MemberName>>;
};

/** Which hosts may have its existing connections? The rules in `search-table.ts` follow from these fields. */
type HostsToSearch = {
  /** A packet without a conntrack entry visits these hosts in turn. They include hosts that no longer get new connections. */
  readonly searchedHosts: readonly SubnetHost[];
  /** The host that last served the VIP alone. It may still have connections from any client, whatever their hash. */
  readonly lastSoleHost: MemberName;
};

/** The hosts that get a VIP's new connections, or none if the owner serves alone. `isEligibilityKnown`: the endpoints are known. */
export function spreadHostsOf(
  eligible: ReadonlySet<MemberName>,
  blockers: ReadonlyMap<MemberName, SpreadBlocker>,
  owner: MemberName,
  isEligibilityKnown: boolean,
): ReadonlySet<MemberName> {
  const ownerBlocker = blockers.get(owner);
  const settingsMatch = !blockers.values().some((blocker) => blocker === 'other-settings');
  if (isEligibilityKnown && settingsMatch && !isEbpfProxy(ownerBlocker)) {
    const spreadHosts = eligible.difference(blockers);
    if (spreadHosts.size > 0) return spreadHosts;
  }
  if (ownerBlocker !== 'no-node') return new Set();
  // The owner is not a node and cannot serve the VIP itself, so also use nodes that have not passed their connectivity test yet.
  const cannotServe = (name: MemberName) =>
    ['no-node', 'blocked', 'rejected'].includes(blockers.get(name) ?? '');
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

/**
 * The hosts that best match the VIP's preferred node selectors. Hosts that match better than the owner are used only as a last
 * resort. They get traffic once the VIP fails back to one of them, so that a flapping host does not move traffic.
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

/** Whether endpoints or node selectors limit which hosts may serve the VIP. Its hosts may then differ from those of other VIPs. */
export function hasRestrictedHosts({ nodes, choice }: SpreadAddress['placement']): boolean {
  return (nodes ?? choice) !== undefined;
}

/** The lbd hosts and other nodes that get the VIP's new connections. A host whose lbd has stopped may be both, and is listed once. */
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

/** Maximum number of distinct lists of hosts to try for packets without a conntrack entry. Further VIPs try all hosts in the subnet. */
const MAX_SEARCH_LISTS = 32;
/** Maximum number of distinct sets of serving hosts among the VIPs of one owner in one IP family. */
export const MAX_HOST_SETS = 64;

/**
 * Limits the number of distinct sets of serving hosts per owner. A VIP over the limit is served by one host: its owner, or one node
 * if the owner is not a node. Namespaces share the limit fairly. Within a namespace the lowest VIPs win, so that all hosts agree.
 */
export function limitHostSets(
  all: readonly SpreadAddress[],
  limit = MAX_HOST_SETS,
): readonly SpreadAddress[] {
  const restrictedVips = all.filter(
    ({ placement, spreadHosts }) => hasRestrictedHosts(placement) && spreadHosts.size > 1,
  );
  const byOwner = Map.groupBy(restrictedVips, ({ owner, ip }) => `${owner} ${familyOf(ip)}`).values();
  const limited = new Set(
    byOwner.flatMap((own) => vipsOverSetLimit(own, limit, ({ spreadHosts }) => spreadHosts)),
  );
  if (limited.size === 0) return all;
  return all.map((address) => {
    if (!limited.has(address)) return address;
    const { ip, owner, spreadHosts, blockers } = address;
    const remaining =
      blockers.get(owner) === 'no-node' ? pickOneHost(spreadHosts, ip) : new Set<MemberName>();
    return { ...address, spreadHosts: remaining, isLimitedToOneHost: true };
  });
}

/**
 * Limits the size of this host's nftables tables. A VIP over `MAX_SEARCH_LISTS` tries all hosts for packets without a conntrack entry.
 * Another owner's VIP over `MAX_HOST_SETS` gets standby rules with one host. These apply from a failover until the next update.
 */
export function limitRules(all: readonly SpreadAddress[], self: MemberName): readonly SpreadAddress[] {
  const narrowed = all.filter(({ searchedHosts, hosts }) => searchedHosts.length < hosts.length);
  const searchAll = vipsOverSetLimit(narrowed, MAX_SEARCH_LISTS, ({ searchedHosts }) =>
    searchedHosts.map(({ name }) => name),
  );
  const standbyVips = all.filter((address) => {
    const { isDistributedHere, placement, owner, spreadHosts } = address;
    // `limitHostSets()` has already counted the VIPs that this host distributes as their owner.
    const isCounted = owner === self && spreadHosts.size > 0;
    return (
      isDistributedHere && hasRestrictedHosts(placement) && !isCounted && forwardTargetsOf(address).size > 1
    );
  });
  const toOneHost = vipsOverSetLimit(standbyVips, MAX_HOST_SETS, forwardTargetsOf);
  if (searchAll.size + toOneHost.size === 0) return all;
  return all.map((address) => ({
    ...address,
    ...(searchAll.has(address) && { searchedHosts: address.hosts }),
    ...(toOneHost.has(address) && { spreadHosts: pickOneHost(forwardTargetsOf(address), address.ip) }),
  }));
}

function vipsOverSetLimit(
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

export function pickOneHost(hosts: ReadonlySet<MemberName>, ip: Ip): ReadonlySet<MemberName> {
  const at = hashText(ip) % hosts.size;
  return new Set([...hosts].sort().slice(at, at + 1));
}

/**
 * Maximum number of hosts that a packet without a conntrack entry visits. A subnet with no more hosts orders them with a fixed hash
 * seed, which works even while gossip keys differ. A larger one uses the seed for new connections, to try the likeliest host first.
 */
export const MAX_VISITED_HOSTS = 8;
const SEARCH_SEED = 0;

/** Builds one `SpreadPlan`. Call `add()` for each VIP that `limitRules()` returns, then `finish()`. */
export class SpreadPlanner {
  /** The distinct mappings from hash buckets to hosts. Deduplicated, because most VIPs have the same hosts. */
  readonly bucketMappings: InternTable<BucketAssignment>;
  readonly searchOrders: InternTable<Omit<SearchOrder, 'seed'> & { readonly hasManyHosts: boolean }>;
  readonly #ports: SpreadPortEntry[] = [];
  readonly #searchedVips: SearchedAddress[] = [];
  readonly #nics = new Map<IfIndex, string>();
  readonly #macs = new Set<Mac>();

  /** Reuses the bucket mappings that the `previous` planner computed, because few of them change between plans. */
  constructor(previous?: SpreadPlanner) {
    this.bucketMappings = new InternTable(previous?.bucketMappings);
    this.searchOrders = new InternTable(previous?.searchOrders);
  }

  add(address: SpreadAddress): void {
    this.#addSearch(address);
    for (const host of address.hosts) if (!isThisHost(host)) this.#macs.add(host.mac);
    if (address.isDistributedHere) this.#addDistribution(address);
  }

  /** Plans where the VIP's packets without a conntrack entry go. */
  #addSearch(address: SpreadAddress): void {
    const { ip, nic, hosts, searchedHosts } = address;
    // Look for connections on other hosts only if one has active-active rules. Until then, packets go to the VIP's previous owner.
    if (searchedHosts.every((host) => isThisHost(host) || host.searchRole === 'never')) return;
    const orderIndex = this.searchOrders.indexOf(cacheKeyOf(address, searchedHosts), () => ({
      family: familyOf(ip),
      hasManyHosts: hosts.length > MAX_VISITED_HOSTS,
      ...searchHopsOf(searchedHosts),
    }));
    this.#searchedVips.push({
      ip,
      ifIndex: nic.ifIndex,
      hashBy: address.ports.every((port) => port.by === 'client') ? 'client' : 'connection',
      orderIndex,
      loneHost: lastSoleHostOf(address),
    });
  }

  /** Plans which hosts get the VIP's new connections. */
  #addDistribution(address: SpreadAddress): void {
    const { ip, nic } = address;
    const keyOf = (targets: readonly BucketHost[]) => cacheKeyOf(address, targets);
    for (const { mac } of address.nodes) if (mac !== undefined) this.#macs.add(mac);
    this.#nics.set(nic.ifIndex, nic.name);
    const groups = portGroupsOf(address);
    if (groups.every(({ targets }) => targets.every(isThisHost))) return;
    const isByPort = groups.length > 1 && new Set(groups.map(({ targets }) => keyOf(targets))).size > 1;
    for (const { targets, ports } of groups) {
      if (targets.length === 0) continue;
      const mappingIndex = this.bucketMappings.indexOf(keyOf(targets), () => ({
        family: familyOf(ip),
        ifIndex: nic.ifIndex,
        buckets: hostByBucketOf(targets),
      }));
      for (const { protocol, port, by } of ports) {
        const entry = { ip, protocol, port, hashBy: by, mappingIndex };
        this.#ports.push(isByPort ? { ...entry, isByPort } : entry);
      }
    }
  }

  /** Returns the rules for all added VIPs. The hash `seed` must be the same on all hosts. */
  finish(seed: number, testVips: readonly OwnTestVip[] = []): SpreadPlan {
    for (const { nic } of testVips) this.#nics.set(nic.ifIndex, nic.name);
    return {
      spread: {
        seed,
        nics: [...this.#nics].map(([ifIndex, name]) => ({ ifIndex, name })),
        macs: [...this.#macs].sort(),
        bucketMappings: this.bucketMappings.values,
        ports: this.#ports,
        testPorts: testVips.flatMap(testPortsOf),
      },
      search: {
        orders: this.searchOrders.values.map(({ hasManyHosts, ...order }) => ({
          ...order,
          seed: hasManyHosts ? seed : SEARCH_SEED,
        })),
        addresses: this.#searchedVips,
      },
    };
  }
}

function isThisHost({ ip }: BucketHost): boolean {
  return ip === undefined;
}

type PortGroup = { readonly targets: readonly BucketHost[]; readonly ports: readonly SpreadPort[] };

/** Groups a VIP's ports by the hosts that get their new connections. */
function portGroupsOf(address: SpreadAddress): readonly PortGroup[] {
  const { hosts, nodes, hostsByPort } = address;
  const group = (ports: readonly SpreadPort[], spreadHosts = forwardTargetsOf(address)): PortGroup => ({
    targets: bucketHostsOf({ hosts, nodes, spreadHosts }),
    ports,
  });
  if (hostsByPort === undefined) return [group(address.ports)];
  const byHosts = Map.groupBy(address.ports, (port) => hostsByPort.get(portName(port)));
  return Array.from(byHosts, ([names, ports]) => group(ports, names));
}

/**
 * The hosts to which this host would forward the VIP's new connections as its owner. A host that is not a node always needs targets.
 * It may take over the VIP before its rules are next updated, and would otherwise refuse all connections.
 */
function forwardTargetsOf(address: SpreadAddress): ReadonlySet<MemberName> {
  const { spreadHosts, eligible, blockers, hosts, isLimitedToOneHost } = address;
  const self = hosts.find(isThisHost)?.name;
  if (spreadHosts.size > 0 || isLimitedToOneHost === true || self === undefined) return spreadHosts;
  return spreadHostsOf(eligible, blockers, self, false);
}

/**
 * The IP of the host that last served the VIP alone. Packets without a conntrack entry go there first, because their TTL might expire
 * earlier and other hosts may lack rules. Undefined if that host would not forward them further. The VIP's owner always does.
 */
function lastSoleHostOf({ hosts, lastSoleHost, owner }: SpreadAddress): Ip | undefined {
  const host = hosts.length > 2 ? hosts.find(({ name }) => name === lastSoleHost) : undefined;
  const forwardsAsOwner = host?.searchRole === 'never' && lastSoleHost === owner;
  return host?.searchRole === 'passes-on' || forwardsAsOwner ? host.ip : undefined;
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
class InternTable<Value> {
  readonly #values = new Map<string, Value>();
  readonly #indexes = new Map<string, number>();
  #previousValues: ReadonlyMap<string, Value>;

  constructor(previous: InternTable<Value> | undefined) {
    this.#previousValues = previous === undefined ? new Map() : previous.#values;
    // Drop the previous instance's own cache, so that the values of older plans can be garbage collected.
    if (previous !== undefined) previous.#previousValues = new Map();
  }

  get values(): readonly Value[] {
    return [...this.#values.values()];
  }

  indexOf(key: string, make: () => Value): number {
    const index = this.#indexes.get(key);
    if (index !== undefined) return index;
    this.#values.set(key, this.#previousValues.get(key) ?? make());
    this.#indexes.set(key, this.#indexes.size);
    return this.#indexes.size - 1;
  }
}

type NamedHost = BucketHost & Partial<SearchedHost>;

/** Caches the string that identifies each host in a cache key, because thousands of VIPs have the same hosts. */
const hostKeyCache = new WeakMap<NamedHost, string>();

function cacheKeyOf({ ip, nic }: SpreadVip, hosts: readonly NamedHost[]): string {
  return `${familyOf(ip)} ${nic.ifIndex} ${hosts.map(hostKeyOf).sort().join()}`;
}

function hostKeyOf(host: NamedHost): string {
  const cached = hostKeyCache.get(host);
  if (cached !== undefined) return cached;
  const { name, weight, ip, searchRole, formerRole } = host;
  const text = `${name}=${weight}@${ip} ${searchRole} ${formerRole}`;
  hostKeyCache.set(host, text);
  return text;
}
