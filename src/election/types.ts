import type { Ip, Prefix } from '../lib/ip.ts';
import type { LabelSelector, LabelsByName } from '../lib/label-selector.ts';
import type { Mac } from '../lib/mac.ts';
import type { Instant } from '../lib/time.ts';

/** The shared types of the election: members, claims, and its interface to the rest of lbd. */

/** A host's name in gossip, 1 to 63 characters. Duplicate names are logged. */
export type MemberName = string & { readonly __brand: 'MemberName' };

/** A subnet on one of a member's NICs that are up. */
export type Segment = {
  readonly subnet: Prefix;
  /** The member's own IP in the subnet, to which neighbours send heartbeats. */
  readonly ip: Ip;
  /** The NIC's MAC. An ARP or NDP reply from it shows that this member still serves a VIP. */
  readonly mac: Mac;
};

/** A segment's subnet in CIDR notation, used as a map key. */
export type SegmentKey = string & { readonly __brand: 'SegmentKey' };

/** Signs a process's pulse packets (`src/sys/sockets/pulse.ts`): 32 hex digits, chosen at startup and sent to the neighbours. */
export type PulseKey = string & { readonly __brand: 'PulseKey' };

/** The IP and port at which a member receives gossip. */
export type Endpoint = { readonly ip: Ip; readonly port: number };

/** The metadata that a member gossips about itself. A change raises its incarnation. At most MAX_META_BYTES when encoded. */
export type MemberMeta = {
  readonly endpoint: Endpoint;
  /** The name of the member's Kubernetes Node. */
  readonly node: string;
  readonly version: string;
  /** At most MAX_SEGMENTS, sorted by subnet. */
  readonly segments: readonly Segment[];
  /** Segments on which the member is isolated and serves no VIP, while it still reaches peers elsewhere. */
  readonly isolatedSegments?: readonly Segment[];
  /** Other IPs on the member's NICs, except VIPs. Truncated so that, with `segments`, there are at most MAX_SEGMENTS. */
  readonly others?: readonly Pick<Segment, 'ip' | 'mac'>[];
  /** Addresses that the member depends on, such as its router's, which no Service may get. They share the limit MAX_SEGMENTS. */
  readonly needed?: readonly Ip[];
  readonly drained: boolean;
  /** The member has booted and cannot forward traffic to pods yet, so it ranks last. */
  readonly isBooting?: boolean;
  /**
   * The `hashText()` of each VIP for which the member's kube-proxy is not ready, and the member's tags (`wire/member-tags.ts`):
   * ascending, at most MAX_UNREADY. `all`: kube-proxy is not ready for any VIP with `externalTrafficPolicy: Local`.
   */
  readonly unready?: readonly number[] | 'all' | undefined;
  /** The member's relative share of the VIPs, 1 to 1000; the default is 100. */
  readonly weight: number;
  /** Digest of the member's configuration: 16 hex digits, or the first 8 from older versions. */
  readonly configDigest: string;
  /** The ConfigMap revision that the member has applied, as 8 hex digits. */
  readonly configMap?: string;
  /** The member's pool names, as many as fit; absent from older versions. */
  readonly pools?: readonly string[];
  /** Kernel lifetime of the member's VIPs; 0 is permanent. */
  readonly lifetimeMs: number;
  /** Fields from a later version, by ascending type. This version forwards them unchanged. */
  readonly extensions?: readonly MetaExtension[];
};

export type MetaExtension = { readonly type: number; readonly value: Uint8Array };

/**
 *   alive ──unreachable──► suspect ──not refuted in time──► dead
 *     ▲ ◄──refuted, higher incarnation──┘                    │
 *     └──────higher incarnation: restarted, or healed────────┘      alive ──announced leave──► left
 */
export type MemberState = 'alive' | 'suspect' | 'dead' | 'left';

/** An entry in the member table. Immutable: a change creates a new record. */
export type Member = {
  readonly name: MemberName;
  readonly incarnation: number;
  readonly state: MemberState;
  readonly meta: MemberMeta;
  /** When this host learned of the state. */
  readonly since: Instant;
};

/** A detected failure: why a member no longer serves its VIPs, or seems not to. */
export type MemberFailure = {
  /**
   * `silent`: no host on its segment receives its packets. `process-gone`: lbd has exited, and the kernel answers ARP until the VIPs
   * expire. `restarting`: lbd announced a restart. `isolated`: lbd reports that it has released its VIPs.
   */
  readonly why: 'silent' | 'process-gone' | 'restarting' | 'isolated';
  /** The last time that any host saw the member, as far as this host knows. */
  readonly lastSeenAt: Instant;
  /** When the member's kernel removes its VIPs unless lbd renews them; NEVER if they are permanent. */
  readonly lifetimeEndsAt: Instant;
};

/** A gossip key mismatch between live hosts. `refuses-key`: the member rejects our key. `refused`: we reject the member's. */
export type KeyMismatch = 'refuses-key' | 'refused';

/** Says who owns a layer 2 VIP. The higher epoch wins; at equal epochs, the owner that ranks higher for the VIP. */
export type Claim = {
  readonly ip: Ip;
  /** Undefined if the VIP was released, so an eligible host may acquire it. */
  readonly owner: MemberName | undefined;
  /** Starts at 1. Each failover, hand-over and release raises it. */
  readonly epoch: number;
};

/** A VIP of the desired state. The election handles those that are in any member's segment. */
export type WantedVip = {
  readonly ip: Ip;
  /** For `externalTrafficPolicy: Local`, the nodes with a usable endpoint; undefined allows any node. */
  readonly nodes: ReadonlySet<string> | undefined;
  /** No endpoint is ready, but those on `nodes` still serve while they terminate (KEP-1669). */
  readonly isLastResort?: boolean;
  /** Active-active VIP. A host that is not a node may own it too, and forwards its connections to `nodes`. */
  readonly isSpread?: boolean;
  /** Only for the VIP of an [[address]]. The same object until the configuration changes. */
  readonly rule?: HostRule | undefined;
  /** Absent if neither the VIP's pool nor its Services have node selectors. */
  readonly choice?: NodeChoice | undefined;
};

/** The label selectors that say which nodes may serve a VIP, and which are preferred. */
export type NodeChoice = {
  /** Equal selectors have equal keys, on all hosts. */
  readonly key: string;
  /** A node must match all of these selectors. */
  readonly required: readonly NodeSelector[];
  /** The most preferred first. */
  readonly preferred: readonly NodeSelector[];
  /** A Service annotation contributes selectors, so other VIPs of the pool may be on other nodes. */
  readonly isOfService: boolean;
};

/** `name`: the selector's text and where it was configured, for messages. */
export type NodeSelector = { readonly name: string; readonly anyOf: readonly LabelSelector[] };

/** Decides which hosts may serve the VIP of an [[address]], in place of Nodes and endpoints. */
export type HostRule = {
  /** Whether the `hosts` list of the [[address]] includes this host name. */
  readonly allows: (host: string) => boolean;
  readonly hashes: CheckTags;
};

/** The gossip tags by which a host reports its health check state for an [[address]]. */
export type CheckTags = {
  readonly able: number;
  readonly unable: number;
  /** The check timed out, which causes a damped move. With `able`: it may time out soon, so the host only keeps the VIP. */
  readonly late: number;
};

/** Why no traffic for routed VIPs reaches a host: `kube-lb0` cannot be created, no BGP session is up, or IPv6 is disabled. */
export type Outage = 'no-link' | 'no-router' | 'no-ipv6';

/** A CNI whose eBPF programs replace kube-proxy. They handle packets before nf_tables sees them. */
export type EbpfProxy = 'cilium' | 'calico';

/**
 * A host's health check state for an [[address]]. `able`: passing, or there is no check. `keeps`: a response is overdue, so the host
 * keeps its VIPs but acquires none. `late`: timed out.
 */
export type AddressCheckState = 'able' | 'keeps' | 'unable' | 'late';

/** The desired state that the election works from. Level-triggered: always complete. */
export type Wanted = {
  readonly addresses: ReadonlyMap<Ip, WantedVip>;
  /** Nodes that must not own any VIP: they are labelled out of load balancing, or their network is unavailable. */
  readonly excludedNodes: ReadonlySet<string>;
  /** Unhealthy Nodes, each with a reason such as `was deleted`. Their hosts hand over every VIP that another host can serve. */
  readonly unhealthyNodes?: ReadonlyMap<string, string>;
  /** The labels of each Node; undefined until they are known. The same object until they change. */
  readonly labels?: LabelsByName | undefined;
  /** The node selectors that a new Service would get with this free address. */
  readonly poolChoiceOf?: ((ip: Ip) => NodeChoice | undefined) | undefined;
  /** False while the API server is unreachable. This host then trusts hand-over requests from members with a fresh view. */
  readonly isFresh: boolean;
  /** VIPs that this host may not serve because its own health checks fail, each with the reason. */
  readonly unready?: ReadonlyMap<Ip, string>;
};

/** How this host acquires a VIP that it has been granted. */
export type Acquisition =
  /** The VIP had no owner: send the full series of ARP or NDP probes. */
  | { readonly kind: 'first' }
  /** This host released the VIP but still has the claim: probe briefly, and ignore older probe results. */
  | { readonly kind: 'return' }
  /** The owner offered the VIP and still serves it: add it at once, but not after `until`, when the owner tries other standbys. */
  | { readonly kind: 'hand-over'; readonly from: MemberName; readonly until: Instant }
  /** Failover: add the VIP once ARP or NDP probes get no reply. */
  | { readonly kind: 'take-over'; readonly previousOwner: PreviousOwner };

/** The previous owner of a VIP that fails over to this host. */
export type PreviousOwner = {
  readonly name: MemberName;
  /** The previous owner's MAC on the segment. A reply from any other MAC is a conflict. */
  readonly mac: Mac;
  /** The previous owner's own IP on the segment. If it does not answer for that, it serves no VIP, even if a switch answers for one. */
  readonly ip: Ip;
  /** No VIP fails over before this time. */
  readonly notBefore: Instant;
  /** Minimum delay after the previous owner's last ARP or NDP reply, which may be later than its last gossip packet. */
  readonly minDelayMs: number;
  readonly lifetimeEndsAt: Instant;
  /** How long after `lifetimeEndsAt` the previous owner's kernel may still have the VIPs. */
  readonly lifetimeLateMs: number;
};

/** Evidence that this host's packets reach others on a segment that has peers. */
export type ReplyEvidence = {
  /** When this host sent the last packet that is known to have got a reply. */
  readonly until: Instant;
  /** True with three hosts or more: without a reply, this host is the isolated one. Two hosts cannot tell. */
  readonly isExpected: boolean;
};

/** The election's decision that this host should hold a VIP. */
export type Grant = { readonly ip: Ip; readonly epoch: number; readonly acquisition: Acquisition };

/** The state of a layer 2 VIP on this host, reduced to what the election needs. */
export type LocalState = 'absent' | 'taking' | 'held' | 'conflict' | 'failed';

/** What lbd saves in the state directory. */
export type PersistentState = {
  /** The SWIM incarnation for the next start. If peers have seen a higher one, this host goes above that. */
  readonly incarnation: number;
  /** The peak number of live members, minus those that left. Below three, a host cannot tell a dead peer from its own isolation. */
  readonly memberCount: number;
  /** Endpoints of members, for a start when no seed is reachable. */
  readonly peers: readonly Endpoint[];
  /** The last known claims. At the next start, those of dead members do not count. */
  readonly claims: readonly Claim[];
};

/** A member's tags as a set, for the codecs in `wire/`. */
export type TagSet = { readonly hashes: ReadonlySet<number> };
