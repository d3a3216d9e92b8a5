/** The JSON documents that lbd's control socket returns to lbctl. The fields and values that the manual shows are a public API. */

import type { EbpfProxy, NetworkState } from '../election/types.ts';
import type { RoutedLinkStatus } from '../iface/routed/routed-types.ts';
import type { AddressStatus, SysctlState } from '../iface/types.ts';
import type { IgnoredService, PoolUsage } from '../ipam/types.ts';
import type { TokenStatus } from '../kube/account-token.ts';
import type { CertificateStatus } from '../kube/io/credentials/tls-material.ts';
import type { ReflectorStatus } from '../kube/types.ts';
import type { DamperStatus } from '../lib/flap-damper.ts';
import type { Family, Ip } from '../lib/ip.ts';
import type { PortShortlist } from '../lib/listening-ports.ts';

/** The version of these JSON documents. Increases when a documented field changes its meaning or is removed. */
export const STATUS_VERSION = 1;

/** `GET /v1/status`: the state of this host. Durations are relative, in milliseconds, so that a reader needs no shared clock. */
export type StatusDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly lbd: {
    readonly version: string;
    readonly commit: string;
    /** The first digits of the SHA-256 of the native addon. */
    readonly addon: string;
    readonly node: string;
    readonly pid: number;
  };
  readonly host: {
    readonly name: string;
    readonly nodeName: string;
    readonly uptimeMs: number;
    /** After a boot: what the host is waiting for before it can forward traffic. */
    readonly waitsFor?: string;
    readonly forwarding?: ForwardingStatus;
  };
  readonly config: {
    readonly file: string;
    readonly digest: string;
    readonly loadedMsAgo: number;
    /** The errors of the last rejected reload, kept until a reload succeeds. */
    readonly reloadProblems: readonly string[];
    /** The same errors without the rejected values, for the status ConfigMap. */
    readonly publicReloadProblems?: readonly string[];
    readonly warnings: readonly string[];
    /** The ConfigMap from which lbd reads its configuration; absent if it uses none. */
    readonly configMap?: ConfigMapStatus;
  };
  readonly kubernetes: {
    readonly server: string | undefined;
    readonly reachable: boolean;
    /** True while Services come from the disk cache, because the API server has not responded since lbd started. */
    readonly fromCache: boolean;
    readonly error: string | undefined;
    /** The latest errors from writing the Service cache to disk, or Events to the API server. */
    readonly unwritten: readonly string[];
    readonly reflectors: readonly ReflectorStatus[];
    /** The ServiceAccount token of the kubeconfig, if it expires. */
    readonly token?: TokenStatus | undefined;
    /** The client certificate of the kubeconfig, if lbd authenticates with it. */
    readonly certificate?: CertificateStatus | undefined;
    readonly allocator: {
      readonly holder: string | undefined;
      readonly self: boolean;
      readonly error: string | undefined;
    };
  };
  /** Absent if no Node is cordoned or NotReady, or lbd has not listed the Nodes. Neither is a problem of lbd. */
  readonly nodes?: NodeStates;
  /** The sorted names of the Nodes on which no lbd runs, which may be intended. Absent if there are none, or gossip cannot tell. */
  readonly nodesWithoutLbd?: readonly string[];
  readonly pools: readonly PoolStatus[];
  readonly services: readonly ServiceStatus[];
  /** LoadBalancer Services that lbd does not manage; absent if none. `count` is their total, and `services` may be truncated. */
  readonly leftAlone?: {
    readonly count: number;
    readonly services: readonly (UnmanagedStatus & { readonly name: string })[];
  };
  readonly addresses: readonly AddressStatus[];
  /** The dummy interface that holds routed VIPs. */
  readonly virtual: RoutedLinkStatus;
  /** How long one round of conflict probes for all held VIPs takes. Absent if under 10 s. */
  readonly conflictCheckMs?: number;
  readonly sysctls: readonly SysctlState[];
  /** The state of the BGP sessions; absent without `[bgp]`. */
  readonly bgp?: { readonly peers: readonly BgpPeerStatus[] };
  /** The gossip members and the owners of layer 2 VIPs; absent if this host does not gossip. */
  readonly election?: ElectionStatus;
  /** Set while lbd runs beside the load balancer that it replaces. */
  readonly migration?: MigrationStatus;
  /** Present with `kubernetes.compat`, even if lbd sees no sign of the old load balancer. */
  readonly switchBlockers?: SwitchBlockers;
  /** lbd's eBPF program in front of Cilium. Absent with `ebpf.enabled = false`, by default without Cilium, and until the helper's first answer. */
  readonly ebpf?: EbpfStatus;
  /** Why the kernel has rejected the port filter's rules. */
  readonly portFilterError?: string | undefined;
  readonly problems: readonly Problem[];
};

/** The sorted names of the cluster's Nodes in each state, as the API server last reported them. */
export type NodeStates = { readonly cordoned: readonly string[]; readonly notReady: readonly string[] };

export type EbpfStatus = {
  /**
   * `detaching`: the program is no longer wanted, and stays until the connections that depend on it have ended. If something prevents
   * the program, it is `unavailable` with `ebpf.enabled = true`, and `off` without the key.
   */
  readonly state: 'attached' | 'detaching' | 'off' | 'unavailable';
  /** The NICs that have the program. */
  readonly nics: readonly string[];
  /** What prevents the program. */
  readonly reason?: string;
};

/** What is missing before the old load balancer can be silenced. */
export type SwitchBlockers = {
  /** What this host has found. It gossips whether this list is empty. */
  readonly here: readonly string[];
  /** Names the other hosts that have not confirmed that their list is empty. */
  readonly elsewhere: readonly string[];
};

export type MigrationStatus = {
  /** The name of the old load balancer, according to `kubernetes.compat`. */
  readonly from: string;
  /** The hosts on which it answers for VIPs or has a BGP session. */
  readonly hosts: readonly string[];
  /** Whether it can be silenced now. If not, `missing` says why. */
  readonly isReady: boolean;
  readonly missing: readonly string[];
};

/** How the load balancer that lbd replaces serves a layer 2 VIP. */
export type PredecessorStatus = {
  readonly name: string;
  readonly state: /** It answers on the VIP's owner, or on another host as well. In all other states, the VIP has no owner. */
    | 'adopted'
    | 'duplicate'
    /** lbd does not know yet whether it answers. */
    | 'probing'
    /** It answers on a host that is about to become the owner, may not own the VIP, or no longer runs lbd. */
    | 'adopting'
    | 'ineligible'
    | 'lbd-stopped'
    /** It has added the VIP to a host's NIC. */
    | 'on-interface'
    | 'unknown-machine'
    /** It serves so many VIPs that gossip does not list this one. */
    | 'unlisted';
  readonly host?: string;
  /** The MAC of an unknown machine. Only a host that probes the VIP knows it. */
  readonly mac?: string | undefined;
  readonly waitedMs?: number | undefined;
};

/** The ConfigMap that configures all hosts. A revision is a prefix of the SHA-256 of its text. */
export type ConfigMapStatus = {
  /** The ConfigMap, as `namespace/name`. */
  readonly name: string;
  /** The ConfigMap revision that this host runs with; absent if it has applied none yet. */
  readonly revision?: string;
  /** The ConfigMap's latest revision, if this host rejected it as invalid. */
  readonly refused?: string;
  /** The ConfigMap's latest revision, if this host rolled it back after losing contact with the API server. */
  readonly rolledBack?: string;
};

export type Advice = {
  readonly reason: string;
  /** What the operator should do. If there is a `command`, this text introduces it. */
  readonly advice: string;
  /** A shell command for the operator to run. It never contains free text that a Service's author controls. */
  readonly command?: string;
};

export type UnmanagedStatus = Advice & Pick<IgnoredService, 'cause'>;

export type ServiceStatus = {
  readonly name: string;
  readonly addresses: readonly Ip[];
  /** The Service's progress. `announced` means that each of its VIPs is on this host or on another live host. */
  readonly state: 'announced' | 'allocated' | 'probing' | 'refused' | 'partial';
  /** Why the Service is not announced, or a note on an announced one, such as that no endpoint is ready. */
  readonly reason: string | undefined;
  /** Why each VIP is not announced, if the reasons differ. In a `partial` Service, the VIPs without an entry are announced. */
  readonly reasons?: Readonly<Record<Ip, string>>;
  /** The Service has no ready endpoint, so BGP withholds its route. Nothing else is wrong. Normal when scaled to zero. */
  readonly isIdle?: true;
  /** This host does not serve the Service, and does not know whether other hosts do. Normal without gossip. */
  readonly isLeftToOthers?: true;
  /** The VIPs that are outside every pool, as after a pool has shrunk. The Service keeps them. */
  readonly outsidePools?: readonly Ip[];
};

/** A pool's usage, with counts per IP family. */
export type PoolStatus = PoolUsage & { readonly families: readonly FamilyCounts[] };

/**
 * A pool's IPs of one family, counted by state. `size` also counts the IPs that the pool's rules exclude. `size` and `free` are
 * decimal strings, because they can exceed the exact range of a float.
 */
export type FamilyCounts = Readonly<Record<PoolAddressStatus['state'], number>> & {
  readonly family: Family;
  readonly size: string;
  readonly free: string;
  /** Absent while lbd does not know the subnets of all hosts. */
  readonly mode?: PoolMode;
};

/** Whether a pool's VIPs are layer 2 or routed. `mixed`: it has some of each. */
export type PoolMode = 'layer2' | 'routed' | 'mixed';

/** `GET /v1/pools`, and `GET /v1/pools?name=…` for one pool with its addresses. */
export type PoolsDocument = {
  readonly version: typeof STATUS_VERSION;
  /** The host that produced this document. Only the allocator probes every IP, so other hosts may list used IPs as free. */
  readonly host: string;
  readonly allocator: { readonly holder: string | undefined; readonly self: boolean };
  readonly pools: readonly {
    readonly name: string;
    /** The pool's ranges, as written in the configuration. */
    readonly addresses: readonly string[];
    /** If false, only Services that request the pool get its IPs. */
    readonly autoAssign: boolean;
    /** Describes the namespaces and Services that may use the pool; absent if all may. */
    readonly audience?: string;
    /** The pool's external IPAM, and how long ago this host read it. Only the allocator reads it. */
    readonly register?: { readonly name: string; readonly readAgoMs?: number };
    /** One entry per IP family of the pool, IPv4 first. */
    readonly families: readonly FamilyCounts[];
  }[];
  /** Up to 1,000 of the pool's IPs that are not free. IPs without a Service come first. Present only with `?name=`. */
  readonly addresses?: readonly PoolAddressStatus[];
  /** The total number of the pool's IPs that are not free. Only if the request names a pool. */
  readonly addressCount?: number;
};

export type PoolAddressStatus = {
  readonly ip: Ip;
  /**
   * `used`: allocated to a Service. `reserved`: set aside for specific Services. `kept`: held for its former Services
   * (`keep_released`). `taken`: used by another machine or a host, or recorded in an external IPAM.
   */
  readonly state: 'used' | 'reserved' | 'kept' | 'taken';
  /** The Services that the IP belongs to: its current users, those that it is reserved for, or its last users. */
  readonly services: readonly string[];
  /** Which other machine uses the IP, or why the Service in `services` does not have it. */
  readonly reason?: string;
  /** For an IP kept for its former Services (`keep_released`): when they released it, and how much longer it is kept. */
  readonly released?: { readonly agoMs: number; readonly keptForMs: number };
};

/** The response to `POST /v1/reload`. */
export type ReloadDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly outcome: 'applied' | 'unchanged' | 'refused';
  /** The digest of the configuration in use after the reload. */
  readonly digest: string;
  /** Why the reload was refused, or else the errors that lbd has started with and that are still there. */
  readonly problems: readonly string[];
  readonly warnings: readonly string[];
  /** Changed TOML tables that take effect only after a restart. */
  readonly restartNeededFor: readonly string[];
  /** Whether lbd has read the key file and uses its keys. */
  readonly areKeysReloaded: boolean;
  /** Whether the keys or their order differ from before the reload. lbd 0.8 does not say. */
  readonly areKeysChanged?: boolean;
  /** Why lbd kept the old gossip keys, if it did. */
  readonly keyProblem?: string | undefined;
};

/** The response to `POST /v1/reassign`. */
export type ReassignDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly host: string;
  readonly isDryRun: boolean;
  readonly services: readonly ReassignedService[];
};

export type ReassignedService = {
  readonly name: string;
  /**
   * The outcome. `planned`: the Service would get the VIPs in `after`. `written`: it has them now. `waiting`: it gets new VIPs later.
   * `kept`: it requests its VIPs explicitly or has no alternative. `refused`: no new VIP is available.
   */
  readonly state: 'planned' | 'written' | 'waiting' | 'kept' | 'refused';
  readonly before: readonly Ip[];
  readonly after: readonly Ip[];
  readonly reason?: string;
};

/** `GET /v1/members`: the election's state without the owner of each VIP, which can be a long list. */
export type MembersDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly election: ElectionOverview;
};

/** `GET /v1/ready`: the reasons of `/readyz`, without conflicts over a VIP. The host is ready if the list is empty. */
export type ReadinessDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly reasons: readonly string[];
  /** Why lbd does not use the ConfigMap's latest revision. The host stays ready with the previous one. */
  readonly configErrors: readonly string[];
};

/** The response to `GET /v1/drain`, `POST /v1/drain` and `POST /v1/undrain`. */
export type DrainStatus = {
  readonly drained: boolean;
  /** The host is drained, and holds no more VIPs. */
  readonly done: boolean;
  /** The number of VIPs that are still on this host. */
  readonly left: number;
  /** Up to 10 of the VIPs for which no other host is eligible. `unplacedCount` is their total. */
  readonly unplaced: readonly Ip[];
  readonly unplacedCount: number;
  /** Those of them that are routed VIPs and stay on this host, although the drain can finish: up to 10, and their total. Absent if none. */
  readonly stayingRouted?: { readonly ips: readonly Ip[]; readonly count: number } | undefined;
  /** The number of routed VIPs that this host still advertises, at the lowest preference, because it has no `[gossip]`. Absent if none. */
  readonly demotedRouted?: number | undefined;
  /** No other member is running, so no layer 2 VIP can move. */
  readonly isLastHost?: true | undefined;
  /** The number of other members that have stopped or died, and may return. Present only on the last running host. */
  readonly goneHosts?: number | undefined;
  /** The number of layer 2 VIPs that stay because this host has no `[gossip]` or is the last host. Absent if none. */
  readonly staying?: number | undefined;
  /**
   * With `?connections`: TCP connections that this host still serves for VIPs that have moved. They break when it shuts down. Absent
   * if lbd cannot count them.
   */
  readonly connections?: number | undefined;
  /** With `?connections`: UDP flows in this host's conntrack for VIPs that have moved. The new owner may send each to another pod. */
  readonly udpFlows?: number | undefined;
  /** Why the drain resets connections; absent if they survive. */
  readonly connectionLoss?: string | undefined;
  /** The load balancer that lbd replaces, if it still serves VIPs on this host. A drain does not move those. */
  readonly stillServedBy?: string | undefined;
  /** Up to 10 other hosts that fail probes, or have layer 2 VIPs although their last forwarding test failed. Present only once the drain is done. */
  readonly failingHosts?: readonly string[] | undefined;
  /** Why the drain would not survive a restart of lbd; absent if it would. */
  readonly problem?: string | undefined;
};

/** The VIPs that a rebalance has not moved. */
export type RebalanceStatus = {
  /** The number of VIPs that are still moving. */
  readonly moving: number;
  /** The VIPs that stay where they are, because they might not work on the `host` that ranks higher. */
  readonly kept: readonly { readonly host: string; readonly reason: string; readonly count: number }[];
};

/** The fields of `DrainStatus` that come from conntrack. */
export type FlowCounts = { readonly connections: number; readonly udpFlows?: number };

/** The response to `POST /v1/forget?address=…` or `?host=…`. */
export type ForgetStatus = {
  readonly version: typeof STATUS_VERSION;
  /** The IP that was passed to `lbctl forget`. If a host name was passed, the first of that host's freed IPs. */
  readonly ip?: Ip | undefined;
  /** The name of the host that lbd forgot; absent if the IP did not belong to a removed host. */
  readonly host?: string | undefined;
  /** The IPs that Services may use again. */
  readonly released: readonly Ip[];
  /** Why each remaining IP of the forgotten host is still not available to Services. */
  readonly reserved: readonly string[];
  /** The hosts on which the operator must repeat `lbctl forget`, because gossip cannot pass the request to them. */
  readonly repeatOn: readonly string[] | 'all';
};

/** The gossip members and the owner of each layer 2 VIP, as this host sees them. */
export type ElectionStatus = ElectionOverview & { readonly owners: readonly OwnerStatus[] };

export type ElectionOverview = {
  readonly name: string;
  readonly incarnation: number;
  readonly drained: boolean;
  /** The drain is complete: this host holds no more VIPs. */
  readonly drainDone: boolean;
  /** Why the drain would not survive a restart of lbd; absent if it would. */
  readonly drainProblem?: string | undefined;
  readonly encrypted: boolean;
  /** Why the last reload kept the old gossip keys, if it did. */
  readonly keyProblem?: string | undefined;
  /** Why lbd could not save the VIP owners to its state directory; undefined if it could. */
  readonly stateProblem: string | undefined;
  /** The local health score of SWIM's Lifeguard extension: 0 is healthy, and up to 8 for a host too slow to declare others dead. */
  readonly healthScore: number;
  readonly segments: readonly SegmentStatus[];
  /** Subnets of this host in which it takes no VIPs; undefined if there are none. */
  readonly absent?: readonly UnusedSubnet[] | undefined;
  /** The VIP networks of the configuration; absent if there are none. */
  readonly networks?: readonly NetworkStatus[];
  readonly members: readonly MemberStatus[];
  /** The sets in this host's gossip that have more entries than fit. */
  readonly overflows: readonly string[];
  /** The members that this host removed within the last day, by `lbctl forget` or a deleted Node; absent if there are none. */
  readonly removed?: readonly string[];
  /** The gossip endpoints of two hosts that use the same name; undefined without a recent conflict. */
  readonly nameConflict: readonly string[] | undefined;
  /** The member name that two hosts use. It need not be this host's. */
  readonly conflictingName?: string | undefined;
  /** How long this process recently stalled. Absent if the stall was too short to cause a timeout. */
  readonly pausedMs?: number | undefined;
  /** Senders whose gossip packets this host recently rejected, with the reason; absent if none. */
  readonly refusedLately?: readonly RejectedSender[] | undefined;
  /** Hosts that reject this host's gossip key; absent if none. */
  readonly refusedBy?: readonly RejectedSender[] | undefined;
  readonly traffic: {
    readonly sent: number;
    readonly sentBytes: number;
    readonly received: number;
    readonly receivedBytes: number;
    /** The number of gossip packets and connections that this host rejected, by reason. */
    readonly refused: Readonly<Record<string, number>>;
  };
};

/** A layer 2 network on which hosts serve VIPs without an address in their subnet. */
export type NetworkStatus = {
  /** The subnet, or else the pool. */
  readonly name: string;
  readonly family: Family;
  readonly gateway?: string | undefined;
  /** This host's NIC for the network. Without one, `reason` says why. */
  readonly interface?: string | undefined;
  readonly reason?: string | undefined;
  /** What this host reaches there; `absent` if it has no NIC for the network, or too many networks. */
  readonly state: NetworkState | 'absent';
  /** What has not answered this host's probes for some time. */
  readonly silent: readonly ('gateway' | 'members')[];
  /** The other live members that have a NIC for the network. */
  readonly members: readonly { readonly name: string; readonly state: NetworkState }[];
  /** No member has a NIC for the network, and lbd has run long enough to know that. */
  readonly isOnNoHost?: true;
};

export type RejectedSender = {
  readonly why: string;
  readonly from: string;
  /** The name of the gossip member that has the sender's IP, if there is one. */
  readonly member?: string;
};

export type UnusedSubnet = {
  readonly subnet: string;
  /** This host's IP in the subnet. */
  readonly ip: Ip;
  /** Why the subnet is unused. `bind`: `gossip.bind` excludes `ip`. `limit`: this host has more subnets than it can gossip. */
  readonly why: 'bind' | 'limit';
};

export type SegmentStatus = {
  readonly subnet: string;
  readonly ip: Ip;
  /** This host receives packets from no other host in the subnet. */
  readonly isolated: boolean;
  /** This host has never received a packet in this subnet from the other members that are in it, since startup or since it joined. */
  readonly neverHeard: boolean;
  /** Whether lbd may add and renew VIPs in the subnet now. */
  readonly mayRenew: boolean;
  /** False after this process stalled, until another host in the subnet confirms that this host still owns its VIPs. */
  readonly confirmed: boolean;
  readonly neighbours: readonly string[];
};

/** What keeps a running member from serving clients, according to its own gossip. */
export type MemberFault = {
  /** Why the member fails the forwarding test. */
  readonly forwardingFault?: string;
  /** The member's kube-proxy has been down for longer than a restart takes. */
  readonly isKubeProxyDown?: true;
  /** The same for the cilium-agent that replaces it. */
  readonly isCiliumAgentDown?: true;
  /** Services get no answer to probes through the member, but do through another host. */
  readonly failsProbes?: true;
  /** The member cannot reach the pods of one namespace, which other hosts can. */
  readonly missesPods?: true;
};

export type MemberStatus = MemberFault & {
  readonly name: string;
  readonly state: 'alive' | 'suspect' | 'dead' | 'left';
  readonly isSelf: boolean;
  readonly incarnation: number;
  readonly sinceMs: number;
  readonly rttMs: number | undefined;
  /** Time since the member's last packet. Set only for members that exchange heartbeats with this host; the others send rarely. */
  readonly heardMsAgo: number | undefined;
  readonly isNeighbour: boolean;
  /** This host reaches the member only over TCP. */
  readonly udpLost: boolean;
  readonly silence: string | undefined;
  readonly version: string;
  /** What the member's version understands (`election/wire/capability.ts`); 0 if it does not say. */
  readonly capability: number;
  /** What the member gossips about its state. Only in the response to `/v1/members`. */
  readonly facts?: Readonly<Record<string, unknown>>;
  readonly node: string;
  readonly endpoint: { readonly ip: Ip; readonly port: number };
  readonly segments: readonly string[];
  /** The MAC addresses of the member's NICs in its subnets. */
  readonly macs: readonly string[];
  readonly drained: boolean;
  /** The member is `drained` only because its lbd is stopping or has stopped. */
  readonly isStopping?: true;
  readonly weight: number;
  /** Digest of the settings that all hosts must share. */
  readonly configDigest: string;
  /** How the member's shared settings differ from this host's; undefined if they match. */
  readonly drift: string | undefined;
  /** The ConfigMap revision that the member uses, if any. */
  readonly configMap?: string;
  /** The number of VIPs that the member owns. */
  readonly addresses: number;
};

export type OwnerStatus = {
  readonly ip: Ip;
  readonly state: 'mine' | 'theirs' | 'orphaned' | 'free' | 'nobody';
  readonly owner: string | undefined;
  readonly epoch: number;
  readonly sinceMs: number | undefined;
  /** The standby host, which would take the VIP over. Undefined if there is none. Not computed if there are very many VIPs. */
  readonly heir: string | undefined;
  /** The host to which `lbctl rebalance` would move the VIP. Absent if it would stay, or if there are very many VIPs. */
  readonly rebalanceTo?: string;
  /** Why the VIP is not where it should be, or why it is on a host that serves only as a last resort. */
  readonly reason: string | undefined;
  /** The VIP's owner, another host, has not added it: a machine outside the cluster answers ARP or NDP for the IP. */
  readonly isInConflict?: true;
  /** The owner is alive, but another host's ARP or NDP probes for the VIP get no reply. */
  readonly isSilent?: true;
  /** A machine outside the cluster also uses the IP. The VIP's owner, another host, defends it by announcing it again. */
  readonly isDefended?: true;
  readonly predecessor?: PredecessorStatus;
  /** For an active-active VIP (`[local] spread`): how many hosts besides the owner serve its connections. */
  readonly otherActiveHosts?: number;
  /** How an active-active VIP's recent connections were distributed over the hosts. Only its owner reports this. */
  readonly measured?: MeasuredShares;
};

/** Recent TCP connections to an active-active VIP, as counted by the owner's kernel. */
export type MeasuredShares = {
  readonly connections: number;
  readonly forMs: number;
  /** Each host's actual and planned share of the connections, from 0 to 1. Empty without connections. */
  readonly hosts: readonly { readonly name: string; readonly share: number; readonly planned: number }[];
};

/** `GET /v1/events?after=ID&subject=TEXT`: what happened on this host since lbd started, the oldest first. */
export type EventsDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly host: string;
  /** The event ID to pass as `?after=` in the next request. IDs start over when lbd restarts. */
  readonly next: number;
  /** Identifies this run of lbd, so that a client can detect a restart. */
  readonly start: string;
  /** How many older events were dropped from the in-memory log. */
  readonly forgotten: number;
  /** How far back the in-memory log goes. */
  readonly reachesMs: number;
  readonly events: readonly {
    readonly id: number;
    readonly agoMs: number;
    readonly severity: 'error' | 'warning' | 'info' | 'debug';
    /** A log event name from docs/reference/log-events.md. */
    readonly event: string;
    /** The event in one sentence. */
    readonly text: string;
    readonly addresses?: readonly string[];
    readonly services?: readonly string[];
    readonly members?: readonly string[];
  }[];
};

/** `GET /v1/explain?subject=…`: why a Service has its VIP, and why each host does or does not serve it. */
export type Explanation = {
  readonly version: typeof STATUS_VERSION;
  readonly host: string;
  /** Whether gossip is on. Without it VIPs have no owners, and each host takes every VIP that it can. */
  readonly gossips: boolean;
  /** The eBPF proxy that replaces kube-proxy on this host, if any. */
  readonly proxy?: EbpfProxy;
  /** After a boot: what the host is waiting for before it can forward traffic. */
  readonly waitsFor?: string;
  /** The Services that the request is about. Empty if it names an IP that no Service uses. */
  readonly services: readonly {
    readonly name: string;
    /** Whether the Service is announced, as in `ServiceStatus`. Undefined if lbd does not manage it. */
    readonly state: ServiceStatus['state'] | undefined;
    readonly addresses: readonly Ip[];
    /** Why the Service has these VIPs, or none. */
    readonly allocation: string;
    /** Any other problem with the Service, such as why it is not announced. */
    readonly reason: string | undefined;
    /** Why each VIP is not announced; absent if all have the same reason. */
    readonly reasons?: ServiceStatus['reasons'];
    readonly isIdle?: ServiceStatus['isIdle'];
    readonly isLeftToOthers?: ServiceStatus['isLeftToOthers'];
    /** Why lbd does not manage this LoadBalancer Service; absent if it does. */
    readonly leftAlone?: UnmanagedStatus;
    /** Advice on a finalizer that another load balancer left on the Service, if there is one. */
    readonly finalizer?: Advice;
    /** The Service's ports and endpoints. Absent until the endpoints are listed. */
    readonly traffic?: ServiceTraffic;
    /** The health check's results. Only for an `[[address]]` that has one. */
    readonly check?: CheckStatus;
    /** The DHCP lease, if the Service's VIP comes from DHCP. */
    readonly dhcp?: ServiceLease;
    /** Which nodes' pods use the Service's VIP as their egress IP; absent if it is not one. */
    readonly egress?: ServiceEgress;
    /** The Service's pods on dead nodes, and whether this host steers connections away from them. Absent if there are none. */
    readonly deadNodes?: ServiceDeadNodes;
    /** Absent if this host avoids none. */
    readonly silentPods?: ServiceSilentPods;
    /** Why routers may break the Service's `sessionAffinity: ClientIP`; absent if they cannot. */
    readonly affinity?: string;
  }[];
  readonly addresses: readonly AddressExplanation[];
};

/** The results of an `[[address]]` health check on the live hosts that run it. */
export type CheckStatus = {
  readonly text: string;
  readonly port: number;
  readonly passingOn: readonly string[];
  readonly failingOn: readonly string[];
  /** Why the health check fails on the host that produced this document; absent if it passes. */
  readonly failure?: string;
};

/** The MAC and host name with which lbd requests a Service's DHCP lease, and that lease as this host knows it. */
export type ServiceLease = {
  readonly mac: string;
  readonly hostName: string;
  /** The leased IP, and in `server` the DHCP server. Absent while this host has no lease for the Service. */
  readonly ip?: Ip;
  readonly server?: Ip;
  /** Time until the DHCP lease expires; negative afterwards. Absent for an infinite lease. */
  readonly leftMs?: number;
  readonly problem?: string;
};

/** Whether new connections through this host avoid the pods of a Service on dead nodes. */
export type ServiceDeadNodes = {
  /** The nodes that have ready pods of the Service, but that this host's probes found dead. */
  readonly nodes: readonly string[];
  /** Why connections still go to pods on the dead nodes; absent if they avoid them. */
  readonly reason?: string;
};

/** The ports of a Service's ready pods that accept no connection from this host, so that new connections through it avoid them. */
export type ServiceSilentPods = {
  readonly count: number;
  /** The first ones. */
  readonly pods: readonly {
    readonly name?: string;
    readonly ip: string;
    readonly port: number;
    readonly node?: string;
  }[];
  /** The node of all of them, if they share one. */
  readonly node?: string;
};

/** The nodes whose pods should use the Service's VIP as their egress IP (`lbd.io/egress`). */
export type ServiceEgress = {
  readonly nodes: readonly {
    readonly node: string;
    readonly pods: number;
    /** Why the node's pods do not use the egress IP; absent if they do. */
    readonly reason?: string;
    /** Only the node itself knows whether its pods use the egress IP. `reason` says how to find out. */
    readonly isUnknown?: true;
  }[];
};

export type ServiceTraffic = {
  readonly ports: readonly { readonly protocol: string; readonly port: number }[];
  /** The number of endpoints, across all IP families. */
  readonly endpoints: number;
  readonly ready: number;
  /** Nodes that gossip cannot reach, each with its number of ready endpoints. Kubernetes notices a dead node much later. */
  readonly unreachable?: readonly { readonly node: string; readonly ready: number }[];
  /** A sample of the ready endpoints of the TCP ports. Absent if this host cannot connect to them directly. */
  readonly pods?: readonly PodTarget[];
  /** The Service has `externalTrafficPolicy: Local`, so pods see the IPs of clients. */
  readonly isLocal?: true;
  /** The Service has `loadBalancerSourceRanges`. */
  readonly hasSourceRanges?: true;
};

export type PodTarget = {
  readonly servicePort: number;
  readonly ip: Ip;
  readonly port: number;
  readonly node: string | undefined;
};

/** `GET /v1/wire?address=…`: which machines reply when this host sends an ARP or NDP probe for a layer 2 VIP. */
export type WireDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly host: string;
  readonly ip: Ip;
  readonly interface: string;
  /** This host holds the VIP itself, so the probe can only reveal other machines. */
  readonly isHere: boolean;
  /** The VIP's owner, as this host sees it; undefined if there is none, or without gossip. */
  readonly owner: string | undefined;
  /** The machines that replied to the probe. `host` is absent for one that does not run lbd. */
  readonly answers: readonly { readonly mac: string; readonly host?: string }[];
  /** Another host in the subnet, on which the operator can repeat the probe to test this host; absent if there is none. */
  readonly askFrom?: string;
  /** The VIP network of the VIP, and what this host reaches there. Absent for other VIPs, and without gossip. */
  readonly network?: { readonly name: string; readonly state: NetworkState };
};

/** The response to `GET /v1/probe`: how a VIP's TCP ports answered probes through each eligible host. */
export type ProbeDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly host: string;
  readonly ip: Ip;
  readonly ports: readonly PortProbeResult[];
};

export type PortProbeResult = {
  readonly service: string;
  readonly port: number;
  /** Why the port was not probed at all. */
  readonly skipped?: string;
  readonly hosts: readonly HostProbeResult[];
};

export type HostProbeResult = {
  readonly host: string;
  readonly isOwner: boolean;
  readonly sent: number;
  /** The probes that got a SYN-ACK through this host. */
  readonly answered: number;
  /** The probes that got a reset. */
  readonly refused: number;
  /** The host that answered in its place. A host without rules for a VIP routes the probe on. */
  readonly passedTo?: string;
  /** If it has lost all probes: whether it answers clients all the same. Absent if it has no clients, or cannot tell. */
  readonly clients?: 'answered' | 'failing';
  /** Why probes cannot tell whether this host works. The counts are then 0. */
  readonly skipped?: string;
};

export type AddressExplanation = {
  readonly ip: Ip;
  /** The pool in this host's configuration that contains the IP. */
  readonly pool: string | undefined;
  /** Present for a VIP from the host pool (`addresses = ["host"]`). `name` is the host that has the IP now, if any. */
  readonly ofHost?: { readonly name?: string };
  /** The VIP's status on this host; undefined if this host should not hold it. */
  readonly local: AddressStatus | undefined;
  /** Which host the election gave the VIP to. Undefined for a routed VIP, and for an IP that no Service uses. */
  readonly owner: OwnerStatus | undefined;
  /** Each host's role for this VIP: the owner first, then the eligible hosts in failover order, then the ineligible ones. */
  readonly members: readonly {
    readonly name: string;
    readonly role: 'owner' | 'heir' | 'candidate' | 'ineligible';
    readonly rank: number | undefined;
    readonly reason: string;
  }[];
  /** The VIP's BGP route, and which peers get it from this host; absent if it has no route. */
  readonly route?: BgpRouteStatus;
  /** This is a routed VIP, and as far as lbd knows, no host advertises it. */
  readonly isUnadvertised?: true;
  /** Why no Service could get this IP now; undefined if lbd knows no reason. */
  readonly obstacle: string | undefined;
  /** Which Services can get this free IP, if not all can. */
  readonly restriction?: string;
  /** The Services that last used the IP. `keptForMs`: how much longer it is kept for them (`keep_released`). */
  readonly released?: { readonly by: readonly string[]; readonly agoMs: number; readonly keptForMs?: number };
  /** The VIP's last move, if this host saw it. `why` and the faults are as in the log event `gossip.moved`. */
  readonly lastMove?: {
    readonly from: string;
    readonly to: string;
    readonly why: string;
    readonly nodeFault?: string;
    readonly forwardingFault?: string;
    readonly agoMs: number;
  };
  /** The flap dampers that apply to the VIP on this host; absent if none. A damper delays a VIP's return after repeated failures. */
  readonly dampers?: readonly DamperStatus[];
  /** lbd allocated the VIP, but has not been able to write the Service's status yet. */
  readonly isUnwritten?: boolean;
  /**
   * The VIP's previous owner. This host forwards to it the connections that began there. Present only on the current owner, while the
   * previous owner is still up.
   */
  readonly formerHost?: string;
  /** What a move does to TCP connections. Only for a layer 2 VIP that can move, where an eBPF proxy replaces kube-proxy. */
  readonly onMove?: MoveOutcome;
  /** Only for a routed VIP, with `[virtual] keep_connections`. */
  readonly ring?: RingStatus;
  /** The hosts that share the connections of an active-active VIP. Absent if `spread` is off for it. */
  readonly sharing?: SpreadStatus;
  /** This host's listening ports that the port filter blocks at the VIP. Absent if there are none. */
  readonly blockedPorts?: PortShortlist;
  /** Which host serves the client that `?from=` names. Absent if the request names no client IP of the VIP's family. */
  readonly client?: readonly ClientStatus[];
};

export type SpreadStatus = {
  /** Why the owner of an active-active VIP serves all connections alone; absent if it shares them with other hosts. */
  readonly obstacle?: string;
  /** How recent connections were spread over the hosts. Only the VIP's owner reports this. */
  readonly measured?: MeasuredShares;
  /** The hosts of each Service's ports, if the Services that share the VIP have their own. `hosts` then averages over the Services. */
  readonly services?: readonly {
    readonly service: string;
    /** Such as `TCP 443`. */
    readonly ports: readonly string[];
    readonly hosts: readonly { readonly name: string; readonly share: number }[];
    /** Why the ports have no hosts, untested ones, or fewer than they could. */
    readonly reason?: string;
  }[];
  readonly hosts: readonly {
    readonly name: string;
    /** The host's planned share of new connections, from 0 to 1. */
    readonly share: number;
    /** Why the host gets none of the VIP's connections; absent if it gets some. */
    readonly reason?: string;
  }[];
};

export type ClientStatus = {
  /** The host that serves the client; undefined if unknown. */
  readonly host: string | undefined;
  /** The Service ports that this entry covers, such as `TCP 443`. Empty means all. */
  readonly ports: readonly string[];
  readonly reason: string;
};

/** `GET /v1/bgp`: this host's BGP peers, and the routes that lbd advertises to each. */
export type BgpDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly asn: number;
  readonly routerId: Ip;
  readonly peers: readonly BgpPeerStatus[];
  /** Peers whose `node_selector` excludes this host; absent if there are none. */
  readonly excluded?: readonly { readonly name: string; readonly reason: string }[];
  readonly routes: readonly BgpRouteStatus[];
};

export type BgpPeerStatus = {
  readonly name: string;
  /** The peer's IP. For a peer that is configured by interface, undefined until lbd has discovered it. */
  readonly address: Ip | undefined;
  /** The peer's actual or configured ASN; undefined if any is accepted. */
  readonly asn: number | undefined;
  readonly state: 'idle' | 'connecting' | 'established';
  readonly sinceMs: number | undefined;
  /** How many sessions were established since lbd started. */
  readonly sessions: number;
  /** The number of routes advertised to this peer. */
  readonly advertised: { readonly v4: number; readonly v6: number };
  /** The state of the BFD session; absent if BFD is not configured. */
  readonly bfd?:
    | {
        readonly state: 'down' | 'init' | 'up' | 'off';
        readonly intervalMs: number;
        readonly problem: string | undefined;
      }
    | undefined;
  /** The load balancer that lbd replaces, while lbd waits for its session with this peer. `sinceMs` is then the time waited. */
  readonly heldBy?: string;
  /** The program on this host to which lbd leaves the session, such as `BIRD`. The session counts as down. */
  readonly blockedBy?: string;
  /** Why the session is not established, or why the peer does not get all its routes. */
  readonly reason: string | undefined;
};

export type BgpRouteStatus = {
  readonly prefix: string;
  readonly pool: string | undefined;
  readonly services: readonly string[];
  /** Why lbd advertises this route to no peer; undefined if at least one peer may get it. */
  readonly obstacle: string | undefined;
  /** A remark, such as that the route is an aggregate. */
  readonly note: string | undefined;
  readonly peers: readonly BgpExportStatus[];
};

export type BgpExportStatus = {
  readonly name: string;
  readonly advertised: boolean;
  /** The route's attributes as text, such as `64512:100`, `med 7` or `weight 3`. */
  readonly attributes: readonly string[];
  /** The selector of the BGP rule that decided whether this peer gets the route: `matches node_selector "edge" (/etc/lbd.toml:12)`. */
  readonly selector?: string;
  /** The location of the rule that withholds the route from this peer: `/etc/lbd.toml:31`. */
  readonly withheldBy?: string;
  /** Why this peer does not get the route although others do; undefined if it gets it. */
  readonly reason: string | undefined;
};

/** Something that an operator should look at. */
export type Problem = {
  readonly severity: 'error' | 'warning';
  readonly text: string;
  /** The stable identifier of this kind of problem: a heading in docs/reference/problems.md. */
  readonly code?: string;
  /** The command or step that fixes the problem. Absent from an entry that only says how many more problems there are. */
  readonly remedy?: string;
  /** What the problem is about. Absent if it concerns the whole host. */
  readonly subjects?: Subjects;
  /** The values from which the text was built. Their names may change between versions. */
  readonly args?: Readonly<Record<string, string>>;
  /** The number of further problems of this kind that are not listed. Set only on the last entry of a truncated list. */
  readonly omitted?: number;
  /** The code of the problem from which this one probably follows, on a host that has lost its network. */
  readonly causedBy?: string;
};

/** The names of the objects that a problem is about, by kind. The main subject comes first. */
export type Subjects = {
  readonly [Kind in
    | 'host'
    | 'nic'
    | 'subnet'
    | 'network'
    | 'address'
    | 'service'
    | 'pool'
    | 'peer'
    | 'server'
    | 'name']?: string;
};

export type MoveOutcome = { readonly keepsConnections: boolean; readonly reason: string };

/** The hosts among which a routed VIP keeps its TCP connections. `reason` says why some or all are not kept. */
export type RingStatus = { readonly hosts: readonly string[]; readonly reason?: string };

/** Whether this host can forward the traffic of Services, in each IP family. */
export type ForwardingStatus = Readonly<Record<'v4' | 'v6', 'proven' | 'unknown' | 'failing'>>;
