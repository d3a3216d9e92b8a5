/** The shared types of the election: members, claims, and its interface to the rest of lbd. */

import type { Family, Ip, Prefix } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import type { Instant } from '../lib/time.ts';
import type { Facts } from '../placement/facts/facts.ts';
import type { HostRule, NetworkId, NodeChoice, NodeRules } from '../placement/types.ts';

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

/**
 * What a member reaches on a VIP network (`layer2-coordinator/network-check.ts`): the `gateway`, only other `members`, or nothing (`silent`). It
 * serves no VIP there if its NIC is `down`, and ranks last if the network is `unreachable`: another member reaches more.
 */
export type NetworkState = (typeof NETWORK_STATES)[number];
/** A state's index is its code on the wire, so only append. */
export const NETWORK_STATES = ['down', 'unreachable', 'silent', 'members', 'gateway'] as const;

/** A member's NIC on a VIP network. `ip` is the member's IP in a segment on the same NIC, if there is one. */
export type NetworkLink = {
  readonly id: NetworkId;
  readonly mac: Mac;
  readonly state: NetworkState;
  readonly ip?: Ip;
  /** Not gossiped. Set while this host is isolated from gossip. */
  readonly isolated?: IsolatedService;
};

/** The VIPs that an isolated host serves on a VIP network (`layer2-coordinator/network-isolation.ts`). */
export type IsolatedService = { readonly vips: 'none' | 'own' | 'all'; readonly except: ReadonlySet<Ip> };

/** A segment's subnet in CIDR notation, or the `networkKey()` of a VIP network. Used as a map key. */
export type SegmentKey = string & { readonly __brand: 'SegmentKey' };

/** The VIPs in one subnet for which an owner does not answer ARP or NDP: all of its VIPs if `isAll`, otherwise `ips`. */
export type SilenceReport = {
  readonly owner: MemberName;
  readonly segment: SegmentKey;
  readonly isAll: boolean;
  readonly ips: ReadonlySet<Ip>;
};

/** The key that signs a process's pulse (liveness) packets: 32 hex digits, chosen at startup and sent to its neighbours. */
export type PulseKey = string & { readonly __brand: 'PulseKey' };

/** The IP and port at which a member receives gossip. */
export type Endpoint = { readonly ip: Ip; readonly port: number };

/** The metadata that a member gossips about itself. A change raises its incarnation. At most MAX_META_BYTES when encoded. */
export type MemberMeta = {
  readonly endpoint: Endpoint;
  /** The name of the member's Kubernetes Node. */
  readonly node: string;
  /** The version for people. Code compares `capability` instead (`wire/capability.ts`). */
  readonly version: string;
  readonly capability: number;
  /** The subnets of the member's NICs, sorted; at most MAX_SEGMENTS. */
  readonly segments: readonly Segment[];
  /** Subnets in which the member is isolated and serves no VIP, while it still reaches peers elsewhere. */
  readonly isolatedSegments?: readonly Segment[];
  /** Other IPs on the member's NICs, except VIPs. Truncated so that, with `segments`, there are at most MAX_SEGMENTS. */
  readonly others?: readonly Pick<Segment, 'ip' | 'mac'>[];
  /** Addresses that the member depends on, such as its router's, which no Service may get. They count towards MAX_SEGMENTS. */
  readonly needed?: readonly Ip[];
  /** The VIP networks for which the member has a NIC. They count towards MAX_SEGMENTS, up to three as one. */
  readonly networks?: readonly NetworkLink[];
  readonly drained: boolean;
  /** The member has just booted and cannot forward traffic to pods yet, so it is the last choice for VIPs. */
  readonly isBooting?: boolean;
  readonly facts: Facts;
  /** The member's relative share of the VIPs, 1 to 1000; the default is 100. */
  readonly weight: number;
  /** Digest of the member's configuration: 16 hex digits. */
  readonly configDigest: string;
  /** The ConfigMap revision that the member has applied, as 8 hex digits. */
  readonly configMap?: string;
  /** The member's pool names, as many as fit. */
  readonly pools?: readonly string[];
  /** The address lifetime (`valid_lft`) with which the member adds its VIPs; 0 is permanent. */
  readonly lifetimeMs: number;
};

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
  /** When this host learned of the member's current `state`. */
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

/** The reasons to reject gossip which show that the sender is an lbd with other settings, and that the packet is not merely invalid. */
export const MISMATCHES = ['version', 'malformed-version', 'sealing', 'label', 'key', 'source'] as const;

/** A gossip key mismatch between live hosts. `refuses-key`: the member rejects our key. `refused`: we reject the member's. */
export type KeyMismatch = 'refuses-key' | 'refused';

/** Says who owns a layer 2 VIP. Of two claims, the higher epoch wins. At equal epochs, the owner with the higher hash rank wins. */
export type Claim = {
  readonly ip: Ip;
  /** The member that owns the VIP; undefined if the VIP was released, so that an eligible host may acquire it. */
  readonly owner: MemberName | undefined;
  /** The claim's version, from 1. Each failover, hand-over and release of the VIP raises it. */
  readonly epoch: number;
};

/** A VIP that a Service or an [[address]] uses. The election handles those that are in any member's subnet or on a VIP network. */
export type WantedVip = {
  readonly ip: Ip;
  /** For `externalTrafficPolicy: Local`, the nodes with a usable endpoint; undefined allows any node. */
  readonly nodes: ReadonlySet<string> | undefined;
  /** The Services with the policy `Cluster`, if they share a VIP that is not active-active with a `Local` one. */
  readonly clusterServices?: readonly string[] | undefined;
  /** No endpoint is ready, but those on `nodes` still serve while they terminate (KEP-1669). */
  readonly isLastResort?: boolean;
  /** Active-active VIP. A host that is not a node may own it too, and forwards its connections to `nodes`. */
  readonly isSpread?: boolean;
  /** Set if the Services on an active-active VIP need different nodes. It has no effect on who owns the VIP. */
  readonly nodesByService?: NodesByService;
  /** Connection forwarding covers all of the VIP's traffic, so it avoids cordoned nodes. */
  readonly followsCordon?: boolean;
  /** Which hosts may serve the VIP, if it belongs to an [[address]]. The same object until the configuration changes. */
  readonly rule?: HostRule | undefined;
  /** The node selectors of the VIP's pool and Services; absent if they have none. */
  readonly choice?: NodeChoice | undefined;
  /** Another controller assigned the VIP, so its load balancer may still serve it. */
  readonly isInherited?: boolean;
};

/** The member `by` has observed that the predecessor serves a VIP. If `by` is the `host`, the VIP is on one of its NICs. */
export type Sighting = {
  readonly by: MemberName;
  /** The member that answers; undefined for another machine. */
  readonly host: MemberName | undefined;
  /** Known only to the host that probes. */
  readonly mac?: Mac;
};

/** What this host knows about the predecessor, the load balancer that lbd replaces (`layer2-coordinator/adoption`). */
export type AdoptionView = {
  /** Its name, for people. */
  readonly predecessor: string;
  readonly addsVipsToNics: boolean;
  /** The members on which its speaker answers for VIPs. */
  readonly speakerHosts: ReadonlySet<MemberName>;
  /** The member that has a VIP's connections in place of an owner. The same object until it changes. */
  readonly servingHosts: ReadonlyMap<Ip, MemberName>;
  /** It serves more VIPs than gossip can list. */
  readonly hasUnlistedSightings: boolean;
  /** Whether this host must leave the VIP unclaimed, claim it whatever its rank, or give up its claim. Undefined if the usual rules apply. */
  verdictOn(ip: Ip, now: Instant): 'wait' | 'adopt' | 'release' | undefined;
  sightingOf(ip: Ip): Sighting | undefined;
  /** Set while the VIP has no owner and may be the predecessor's. */
  waitOf(
    ip: Ip,
  ):
    | { readonly since: Instant; readonly reportedAt: Instant; readonly verdict: string | undefined }
    | undefined;
};

/** A repetition of this host's forwarding test. `endedAt` is NEVER until its result is in the host's facts. */
export type FreshTest = { readonly startedAt: Instant; readonly endedAt: Instant };

/** Returns the test that is under way or has just ended in this IP family, or starts one. Undefined if the host does not test. */
export type FreshTestOf = (family: Family) => FreshTest | undefined;

/** A CNI whose eBPF programs replace kube-proxy. They handle packets before nf_tables sees them. */
export type EbpfProxy = 'cilium' | 'calico';

/** The desired state that the election works from: the VIPs in use and the Nodes. Always a full snapshot, never a delta. */
export type Wanted = {
  readonly addresses: ReadonlyMap<Ip, WantedVip>;
  readonly nodeRules: NodeRules;
  /** Returns the node selectors of the pool that contains this free address. */
  readonly poolChoiceOf?: ((ip: Ip) => NodeChoice | undefined) | undefined;
  /** False while the API server is unreachable. This host then trusts other members when they offer or request a VIP. */
  readonly isFresh: boolean;
  /** VIPs that this host may not serve because its own health checks fail, each with the reason. */
  readonly unready?: ReadonlyMap<Ip, string>;
};

/** How this host acquires a VIP that the election has granted to it. The `kind` values appear in logs, so do not rename them. */
export type Acquisition =
  /** First use: the VIP has no known previous owner, so add it once a full series of ARP or NDP probes, usually sent ahead, got no reply. */
  | { readonly kind: 'first' }
  /** Re-adding: this host removed the VIP, as in an isolation, but still owns it. Probe briefly, and ignore older results. */
  | { readonly kind: 'return' }
  /** Planned hand-over from an owner that still serves the VIP. Add the VIP at once. At `until`, the owner tries another host. */
  | { readonly kind: 'hand-over'; readonly from: MemberName; readonly until: Instant }
  /** Failover: the previous owner has failed. Add the VIP once ARP or NDP probes get no reply. */
  | { readonly kind: 'take-over'; readonly previousOwner: PreviousOwner };

/** The previous owner of a VIP that fails over to this host. */
export type PreviousOwner = {
  readonly name: MemberName;
  /** The previous owner's MAC in the VIP's subnet. An ARP or NDP reply for the VIP from any other MAC is a conflict. */
  readonly mac: Mac;
  /** The previous owner's node IP. If this IP does not answer ARP, the host serves no VIP; a switch may still reply for the VIP. */
  readonly ip: Ip;
  /** `ip` is answered by the owner's lbd and not by its kernel, so it is also silent while only lbd is down. */
  readonly isIpOfLbd?: true;
  /** The earliest time at which the previous owner's VIPs may fail over. */
  readonly notBefore: Instant;
  /** Minimum delay from the previous owner's last ARP or NDP reply to the failover. A host may answer ARP after its gossip has stopped. */
  readonly minDelayMs: number;
  readonly lifetimeEndsAt: Instant;
  /** How long after `lifetimeEndsAt` the previous owner's kernel may still have the VIPs. */
  readonly lifetimeLateMs: number;
};

/** Shows that this host's packets reach its peers in a subnet, so that an unanswered ARP or NDP probe can be trusted. */
export type ReplyEvidence = {
  /** When this host sent the last packet that is known to have got a reply. */
  readonly until: Instant;
  /** Whether a missing reply means that this host is isolated. False only while a host that keeps its VIPs is isolated. */
  readonly isExpected: boolean;
};

/** The election's decision that this host should hold a VIP. */
export type Grant = { readonly ip: Ip; readonly epoch: number; readonly acquisition: Acquisition };

/** The state of a layer 2 VIP on this host, reduced to what the election needs. */
export type VipStateOnHost = 'absent' | 'taking' | 'held' | 'conflict' | 'failed';

/** The failures of a preferred host that delay a VIP's return to it. */
export type SavedFailback = {
  readonly ip: Ip;
  readonly host: string;
  readonly flaps: number;
  readonly isAtMaxDelay: boolean;
  readonly failedAt: Instant;
};

/** What lbd saves in the state directory. */
export type PersistentState = {
  /** The SWIM incarnation for the next start. If peers have seen a higher one, this host raises its own above theirs. */
  readonly incarnation: number;
  /** The peak number of live members, minus those that left. It decides whether an isolated host releases its VIPs: from three, it does. */
  readonly memberCount: number;
  /** Members' gossip endpoints, so that lbd can rejoin after a restart when no seed is reachable. */
  readonly peers: readonly Endpoint[];
  /** The other members, including dead ones. May be absent from the file. */
  readonly members?: readonly Member[];
  readonly failbacks?: readonly SavedFailback[];
  /** The last known owner of each VIP. A restored claim of a dead member does not block a failover. */
  readonly claims: readonly Claim[];
};

/** The nodes that can serve each Service on a VIP, in their order of arrival. Undefined means any node. */
export type NodesByService = ReadonlyMap<string, ReadonlySet<string> | undefined>;
