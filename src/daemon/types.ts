import type { EbpfProxy } from '../election/types.ts';
import type { RoutedLinkStatus } from '../iface/routed/routed-types.ts';
import type { AddressStatus, SysctlState } from '../iface/types.ts';
import type { LeftAlone, PoolUsage } from '../ipam/types.ts';
import type { TokenStatus } from '../kube/account-token.ts';
import type { CertificateStatus } from '../kube/io/credentials/tls-material.ts';
import type { ReflectorStatus } from '../kube/types.ts';
import type { DamperStatus } from '../lib/flap-damper.ts';
import type { Family, Ip } from '../lib/ip.ts';

/** Increases when a field changes its meaning or is removed, not when one is added. */
export const STATUS_VERSION = 1;

/**
 * The one document that describes this host: `GET /v1/status` on the control socket. `lbctl` shows nothing else. Durations
 * are relative and in milliseconds, so that a reader does not need this host's clock.
 */
export type StatusDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly lbd: {
    readonly version: string;
    readonly commit: string;
    /** The first digits of the SHA-256 of the native addon. */
    readonly addon?: string;
    readonly node: string;
    readonly pid: number;
  };
  readonly host: {
    readonly name: string;
    readonly nodeName: string;
    readonly uptimeMs: number;
    /** After a boot: what it waits for until it counts as able to forward traffic. */
    readonly waitsFor?: string;
  };
  readonly config: {
    readonly file: string;
    readonly digest: string;
    readonly loadedMsAgo: number;
    /** Problems of the last refused reload, kept until a reload succeeds. */
    readonly reloadProblems: readonly string[];
    readonly warnings: readonly string[];
    /** Absent when the configuration names no ConfigMap. */
    readonly configMap?: ConfigMapStatus;
  };
  readonly kubernetes: {
    readonly server: string | undefined;
    readonly reachable: boolean;
    /** True while Services come from the state directory, because the API server has not answered since start. */
    readonly fromCache: boolean;
    readonly error: string | undefined;
    /** Failed writes other than statuses, by the last try: the Service cache, Events. */
    readonly unwritten: readonly string[];
    readonly reflectors: readonly ReflectorStatus[];
    /** The ServiceAccount token of the kubeconfig, if it expires. */
    readonly token?: TokenStatus | undefined;
    /** The client certificate of the kubeconfig, if the API server knows lbd by it. */
    readonly certificate?: CertificateStatus | undefined;
    readonly allocator: {
      readonly holder: string | undefined;
      readonly self: boolean;
      readonly error: string | undefined;
    };
  };
  readonly pools: readonly PoolStatus[];
  readonly services: readonly ServiceStatus[];
  /** LoadBalancer Services that lbd does not serve. `count` includes those beyond the limit of the list. Absent when there are none. */
  readonly leftAlone?: {
    readonly count: number;
    readonly services: readonly (LeftAloneStatus & { readonly name: string })[];
  };
  readonly addresses: readonly AddressStatus[];
  /** The link of virtual addresses. Absent in a document of an older lbd. */
  readonly virtual?: RoutedLinkStatus;
  /**
   * How long lbd takes to ask for each held address once whether another machine has it. Absent when that is less than 10 s, and
   * in a document of an older lbd.
   */
  readonly conflictCheckMs?: number;
  readonly sysctls: readonly SysctlState[];
  /** Absent without `[bgp]`. */
  readonly bgp?: { readonly peers: readonly BgpPeerStatus[] };
  /** Absent when this host does not gossip. */
  readonly election?: ElectionStatus;
  readonly problems: readonly Problem[];
};

/** The ConfigMap with the configuration of all hosts. A revision is the first digits of the SHA-256 of its text. */
export type ConfigMapStatus = {
  /** `namespace/name` */
  readonly name: string;
  /** The one in use; absent while this host has none. */
  readonly revision?: string;
  /** The last one, if it has mistakes. */
  readonly refused?: string;
  /** The last one, if this host rolled it back because it lost the API server. */
  readonly rolledBack?: string;
};

export type LeftAloneWords = {
  readonly reason: string;
  /** What to do. With a `command`, the words that lead to it. */
  readonly advice: string;
  /** One line for a shell. It contains nothing that a tenant can choose freely. */
  readonly command?: string;
};

export type LeftAloneStatus = LeftAloneWords & Pick<LeftAlone, 'cause'>;

export type ServiceStatus = {
  readonly name: string;
  readonly addresses: readonly Ip[];
  /** `announced`: this host holds each address, or a living member owns it. */
  readonly state: 'announced' | 'allocated' | 'probing' | 'refused' | 'partial';
  /** Why it is not announced, or a remark on one that is, such as that no endpoint is ready. */
  readonly reason: string | undefined;
  /**
   * What of `reason` is about which address; absent when all of it is about each. Of a `partial` Service, the addresses without
   * a text are announced.
   */
  readonly reasons?: Readonly<Record<Ip, string>>;
  /**
   * All that keeps it from being announced is that it has no ready endpoint: so BGP tells no router of it. That is normal for a
   * Service that is scaled to zero. Absent for others.
   */
  readonly isIdle?: true;
  /**
   * This host leaves it to others and does not know whether they serve it, and that is all that keeps it from being announced. That is
   * normal without gossip. Absent for others.
   */
  readonly isLeftToOthers?: true;
};

/** `families` is absent in a document of an older lbd. */
export type PoolStatus = PoolUsage & { readonly families?: readonly FamilyFigures[] };

/**
 * How many addresses of one family a pool has, and how many of them are in each state of `PoolAddressStatus` or free. The rest
 * is what the rules of the pool leave out. Sizes are decimal text, because they exceed the exact range of a float.
 */
export type FamilyFigures = Readonly<Record<PoolAddressStatus['state'], number>> & {
  readonly family: Family;
  readonly size: string;
  readonly free: string;
};

/** `GET /v1/pools`, and `GET /v1/pools?name=…` for one pool with its addresses. */
export type PoolsDocument = {
  readonly version: typeof STATUS_VERSION;
  /** The host that answers. Only the allocator probes every address, so another host may miss some that are taken. */
  readonly host: string;
  readonly allocator: { readonly holder: string | undefined; readonly self: boolean };
  readonly pools: readonly {
    readonly name: string;
    /** As written in the configuration. */
    readonly addresses: readonly string[];
    /** False: only for Services that ask for the pool. */
    readonly autoAssign: boolean;
    /** The namespaces and Services that it is for, in words; absent: all. */
    readonly audience?: string;
    /** The outside register that has to agree, and how long ago this host read it. Only the host that allocates does. */
    readonly register?: { readonly name: string; readonly readAgoMs?: number };
    /** Those that the pool has, v4 first. */
    readonly families: readonly FamilyFigures[];
  }[];
  /** At most 1,000 addresses that are not free, first those that no Service has. Absent without `name`. */
  readonly addresses?: readonly PoolAddressStatus[];
  /** All that are not free. Absent without `name`. */
  readonly addressCount?: number;
};

export type PoolAddressStatus = {
  readonly ip: Ip;
  /**
   * `used`: in the status of a Service, or chosen for one. `reserved`: for Services that do not have it yet. `kept`: for those that had it
   * before (keep_released). `taken`: by another machine or a host, or in an outside register.
   */
  readonly state: 'used' | 'reserved' | 'kept' | 'taken';
  /** The Services that have it, that it is reserved for, or that had it before. */
  readonly services: readonly string[];
  /** Who has taken it, or why the Service does not have it. */
  readonly reason?: string;
  /** Only for `kept`. */
  readonly released?: { readonly agoMs: number; readonly keptForMs: number };
};

/** The answer to `POST /v1/reload`. */
export type ReloadDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly outcome: 'applied' | 'unchanged' | 'refused';
  /** Of the configuration in use afterwards. */
  readonly digest: string;
  /** Why it was refused. */
  readonly problems: readonly string[];
  /** About the configuration in use. */
  readonly warnings: readonly string[];
  /** Changed tables that only a restart applies. */
  readonly restartNeededFor: readonly string[];
  readonly areKeysReloaded: boolean;
  /** Why lbd kept the old gossip keys; absent when it did not. */
  readonly keyProblem?: string | undefined;
};

/** The answer to `POST /v1/reassign`. */
export type ReassignDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly host: string;
  readonly isDryRun: boolean;
  readonly services: readonly ReassignedService[];
};

export type ReassignedService = {
  readonly name: string;
  /**
   * `planned`: it would get `after`. `written`: it has `after` now. `waiting`: it gets new addresses later. `kept`: it keeps its
   * addresses because it names them or has no others. `refused`: there is no new address for it.
   */
  readonly state: 'planned' | 'written' | 'waiting' | 'kept' | 'refused';
  readonly before: readonly Ip[];
  readonly after: readonly Ip[];
  readonly reason?: string;
};

/** `GET /v1/members`: the election without its addresses, which can be many. */
export type MembersDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly election: ElectionOverview;
};

/** `GET /v1/drain`, and the answer to `POST /v1/drain` and `/v1/undrain`. */
export type DrainStatus = {
  readonly drained: boolean;
  /** Drained, and nothing is left on this host. */
  readonly done: boolean;
  /** Addresses that are still on this host. */
  readonly left: number;
  /** At most 10 of the addresses that no other host may have now. `homelessCount` counts all of them. */
  readonly homeless: readonly Ip[];
  readonly homelessCount: number;
  /** No other member is running, so no layer 2 VIP can move. */
  readonly isLastHost?: true | undefined;
  /** With `isLastHost`: how many members have stopped or are dead, and so may return. */
  readonly goneHosts?: number | undefined;
  /** Local addresses that stay on this host, because it has no [gossip] or is the last host. Absent when there are none. */
  readonly staying?: number | undefined;
  /**
   * With `?connections`: TCP connections that this host still serves for addresses that are on other hosts now. They end when it is off.
   * Absent when lbd cannot count them.
   */
  readonly connections?: number | undefined;
  /**
   * With `connections`: UDP flows to those addresses that conntrack on this host still knows. They have moved with their VIP, and the new
   * owner chooses a pod for each again.
   */
  readonly udpFlows?: number | undefined;
  /** Why the connections to a local address end when it moves to another host; absent when they go on. */
  readonly connectionLoss?: string | undefined;
  /** Why a restart of lbd would not keep the drain state; absent when it would. */
  readonly problem?: string | undefined;
};

/** The fields of `DrainStatus` that come from conntrack. */
export type FlowCounts = { readonly connections: number; readonly udpFlows: number };

/** The answer to `POST /v1/forget?address=…` or `?host=…`. A daemon older than 0.3.0 sends only `version` and `ip`. */
export type ForgetStatus = {
  readonly version: typeof STATUS_VERSION;
  /** The address of the request, else the first of `released`. */
  readonly ip?: Ip | undefined;
  /** Absent when the address was not that of a removed host. */
  readonly host?: string | undefined;
  /** The IPs that Services may use again. */
  readonly released?: readonly Ip[];
  /** For each other IP of the host, why it stays reserved. */
  readonly reserved?: readonly string[];
  /** The hosts that keep the IPs reserved until the command is run there too. */
  readonly repeatOn?: readonly string[] | 'all';
};

/** The members, and the owner of each address, as this host sees them. */
export type ElectionStatus = ElectionOverview & { readonly owners: readonly OwnerStatus[] };

export type ElectionOverview = {
  readonly name: string;
  readonly incarnation: number;
  readonly drained: boolean;
  /** Nothing is left on this host. */
  readonly drainDone: boolean;
  /** Why a restart of lbd would not keep the drain state; absent when it would. */
  readonly drainProblem?: string | undefined;
  readonly encrypted: boolean;
  /** Why the last reload kept the old keys; absent when it did not. */
  readonly keyProblem?: string | undefined;
  /** Why lbd could not write claims and epochs to the state directory. */
  readonly stateProblem: string | undefined;
  /** 0 is healthy; up to 8 for a host that is too slow to judge others (Lifeguard). */
  readonly healthScore: number;
  readonly segments: readonly SegmentStatus[];
  /** Subnets of this host in which it takes no address; undefined when there are none. */
  readonly absent?: readonly AbsentSubnet[] | undefined;
  readonly members: readonly MemberStatus[];
  /** The hosts that were removed from the members within the last day; absent when there are none. */
  readonly removed?: readonly string[];
  /** The endpoints of two hosts that use one name; undefined when there was no conflict lately. */
  readonly nameConflict: readonly string[] | undefined;
  /** That name, which need not be this host's. */
  readonly conflictingName?: string | undefined;
  /** How long this host was paused lately; absent when that is too short to explain a timeout. */
  readonly pausedMs?: number | undefined;
  /** Senders that this host rejected lately, and why; absent when there were none. */
  readonly refusedLately?: readonly RefusedSender[] | undefined;
  /** Hosts that refuse this host's key; absent when there are none. */
  readonly refusedBy?: readonly RefusedSender[] | undefined;
  readonly traffic: {
    readonly sent: number;
    readonly sentBytes: number;
    readonly received: number;
    readonly receivedBytes: number;
    /** Packets and connections that this host rejected, by reason. */
    readonly refused: Readonly<Record<string, number>>;
  };
};

export type RefusedSender = {
  readonly why: string;
  /** An address. */
  readonly from: string;
  /** The name of the member that has the address; absent when none has. */
  readonly member?: string;
};

export type AbsentSubnet = {
  readonly subnet: string;
  /** This host's own address there. */
  readonly ip: Ip;
  /** `bind`: `gossip.bind` does not include `ip`. `limit`: this host has more subnets than a member can announce. */
  readonly why: 'bind' | 'limit';
};

export type SegmentStatus = {
  readonly subnet: string;
  readonly ip: Ip;
  /** This host hears no other host there. */
  readonly isolated: boolean;
  /** Other members have this subnet, but this host heard none of them there since lbd started or since it got the subnet. */
  readonly neverHeard: boolean;
  /** Whether lbd may renew and add addresses there now. */
  readonly mayRenew: boolean;
  /** False after a pause of this host, until a neighbour there confirms its claims. */
  readonly confirmed: boolean;
  readonly neighbours: readonly string[];
};

export type MemberStatus = {
  readonly name: string;
  readonly state: 'alive' | 'suspect' | 'dead' | 'left';
  readonly isSelf: boolean;
  readonly incarnation: number;
  readonly sinceMs: number;
  readonly rttMs: number | undefined;
  /** Only for neighbours: this host hears the other members just now and then. */
  readonly heardMsAgo: number | undefined;
  readonly isNeighbour: boolean;
  /** This host hears the member over TCP only. */
  readonly udpLost: boolean;
  readonly silence: string | undefined;
  readonly version: string;
  readonly node: string;
  readonly endpoint: { readonly ip: Ip; readonly port: number };
  readonly segments: readonly string[];
  /** The MAC addresses of its NICs in these segments. */
  readonly macs: readonly string[];
  readonly drained: boolean;
  /** It is `drained` only because its lbd is stopping or has stopped. */
  readonly isStopping?: true;
  readonly weight: number;
  /** Digest of the settings that all hosts must share. */
  readonly configDigest: string;
  /** How these settings differ from this host's; undefined when they do not. */
  readonly drift: string | undefined;
  /** The revision of the ConfigMap that it goes by; absent when there is none. */
  readonly configMap?: string;
  /** How many addresses it owns. */
  readonly addresses: number;
};

export type OwnerStatus = {
  readonly ip: Ip;
  readonly state: 'mine' | 'theirs' | 'orphaned' | 'free' | 'nobody';
  readonly owner: string | undefined;
  readonly epoch: number;
  readonly sinceMs: number | undefined;
  /** The member that would take over. Undefined when there is none, or when there are too many addresses and members to look. */
  readonly heir: string | undefined;
  /** Why the address is not where it should be, or why its owner has it although it serves only what no other host may. */
  readonly reason: string | undefined;
  /** Another host owns it and does not hold it, because a machine outside the cluster answers for it. */
  readonly isInConflict?: true;
  /** Its owner is alive, but a neighbour's ARP or NDP probes for it get no answer. */
  readonly isSilent?: true;
  /** Another host holds it, and defends it against a machine outside the cluster. */
  readonly isDefended?: true;
  /** How many other hosts serve its connections, too ([local] spread). Absent when the owner serves them alone. */
  readonly otherSharers?: number;
  /** Only on the owner of such a VIP, and only if it had connections. */
  readonly measured?: MeasuredStatus;
};

/** The recent TCP connections to a VIP with `spread`, as the owner's kernel counted them. */
export type MeasuredStatus = {
  readonly connections: number;
  readonly forMs: number;
  /** Shares are from 0 to 1. Empty without connections. */
  readonly hosts: readonly { readonly name: string; readonly share: number; readonly planned: number }[];
};

/** `GET /v1/events?after=ID&subject=TEXT`: what happened on this host since lbd started, the oldest first. */
export type EventsDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly host: string;
  /** The id after which to ask next. Ids begin anew with each start. */
  readonly next: number;
  /** Different for each start of lbd. */
  readonly start: string;
  /** How many older events the memory no longer has. */
  readonly forgotten: number;
  /** How far back the memory goes, in ms. */
  readonly reachesMs: number;
  readonly events: readonly {
    readonly id: number;
    readonly agoMs: number;
    readonly severity: 'error' | 'warning' | 'info' | 'debug';
    /** A name of docs/reference/log-events.md. */
    readonly event: string;
    /** The event in one sentence. */
    readonly text: string;
    readonly addresses?: readonly string[];
    readonly services?: readonly string[];
    readonly members?: readonly string[];
  }[];
};

/** `GET /v1/explain?subject=…`: why a Service has its address, and why a host serves it or does not. */
export type Explanation = {
  readonly version: typeof STATUS_VERSION;
  /** The host that answers. */
  readonly host: string;
  /** Without gossip addresses have no owners: each host takes every address that it can. */
  readonly gossips: boolean;
  /** What serves Services on this host in place of kube-proxy. */
  readonly proxy?: EbpfProxy;
  /** After a boot: what this host waits for until it counts as able to forward traffic. */
  readonly waitsFor?: string;
  /** Empty when the subject is an address that no Service has. */
  readonly services: readonly {
    readonly name: string;
    /** Undefined when lbd does not manage this Service. */
    readonly state: ServiceStatus['state'] | undefined;
    readonly addresses: readonly Ip[];
    /** Why it has these addresses, or none. */
    readonly allocation: string;
    /** What else is wrong with it; undefined when nothing is. */
    readonly reason: string | undefined;
    /** As in `ServiceStatus`. */
    readonly reasons?: ServiceStatus['reasons'];
    readonly isIdle?: ServiceStatus['isIdle'];
    readonly isLeftToOthers?: ServiceStatus['isLeftToOthers'];
    /** Absent unless lbd leaves this LoadBalancer Service alone. */
    readonly leftAlone?: LeftAloneStatus;
    /** Absent unless another load balancer has left a finalizer on a Service of lbd. */
    readonly finalizer?: LeftAloneWords;
    /** Where its traffic goes; absent while lbd does not know the endpoints, and in a document of an older lbd. */
    readonly traffic?: ServiceTraffic;
    /** Only for an [[address]] with a health check. */
    readonly check?: CheckStatus;
    /** Absent for a Service without an address from DHCP. */
    readonly dhcp?: ServiceLease;
    /** Absent for a Service whose pods are to leave with the addresses of their nodes. */
    readonly egress?: ServiceEgress;
    /** Absent while no dead node has pods of the Service and this host could avoid them. */
    readonly deadNodes?: ServiceDeadNodes;
    /** Why routers may break its `sessionAffinity: ClientIP`; absent when they cannot. */
    readonly affinity?: string;
  }[];
  readonly addresses: readonly AddressExplanation[];
};

/** The health check of an [[address]], on the living hosts that run it. */
export type CheckStatus = {
  readonly text: string;
  readonly port: number;
  readonly passingOn: readonly string[];
  readonly failingOn: readonly string[];
  /** Why it fails on the host that answers; absent when it does not. */
  readonly failure?: string;
};

/** By what DHCP servers know a Service, and what this host knows of its lease. */
export type ServiceLease = {
  readonly mac: string;
  readonly hostName: string;
  /** The address of the lease and the server that gave it; absent while this host keeps no lease for the Service. */
  readonly ip?: Ip;
  readonly server?: Ip;
  /** Until the lease ends; negative once it has. Absent for one without an end. */
  readonly leftMs?: number;
  readonly problem?: string;
};

/** Whether new connections through this host avoid the pods of a Service on dead nodes. */
export type ServiceDeadNodes = {
  /** The dead nodes with ready pods of the Service, as far as this host has probed them. */
  readonly nodes: readonly string[];
  /** Why connections do not avoid such pods; absent: they do. */
  readonly reason?: string;
};

/** The nodes with pods of a Service that are to leave the cluster with its address (`lbd.io/egress`). */
export type ServiceEgress = {
  readonly nodes: readonly {
    readonly node: string;
    readonly pods: number;
    /** Why they leave with another address; absent: they do not. */
    readonly reason?: string;
    /** Only the node knows whether they do. `reason` says how to find out. */
    readonly isUnknown?: true;
  }[];
};

export type ServiceTraffic = {
  readonly ports: readonly { readonly protocol: string; readonly port: number }[];
  /** Endpoints of all families, and how many of them are ready. */
  readonly endpoints: number;
  readonly ready: number;
  /** Nodes with ready endpoints that gossip cannot reach, and how many each has. Kubernetes notices a dead node much later. */
  readonly unreachable?: readonly { readonly node: string; readonly ready: number }[];
};

/** `GET /v1/wire?address=…`: which machines answer for a local address of a Service, as this host hears it. */
export type WireDocument = {
  readonly version: typeof STATUS_VERSION;
  /** The host that asked. */
  readonly host: string;
  readonly ip: Ip;
  readonly interface: string;
  /** This host has the address itself. Then it can only hear whether anybody else answers. */
  readonly isHere: boolean;
  /** The owner, as this host sees it; undefined when there is none, or without gossip. */
  readonly owner: string | undefined;
  /** `host` is absent for a machine that is no member. */
  readonly answers: readonly { readonly mac: string; readonly host?: string }[];
  /** Another host on the same segment, from which to ask whether this one answers; absent when there is none. */
  readonly askFrom?: string;
};

export type AddressExplanation = {
  readonly ip: Ip;
  /** The pool in this host's configuration that contains the address. */
  readonly pool: string | undefined;
  /** The host whose own address it is, if Services have it by a pool with `addresses = ["host"]`. `name` is absent if no host has it now. */
  readonly ofHost?: { readonly name?: string };
  /** Its status on this host; undefined when this host should not have it. */
  readonly local: AddressStatus | undefined;
  /** Undefined when it is in no host's subnet, or no Service has it. */
  readonly owner: OwnerStatus | undefined;
  /** The owner first, then the candidates by rank, then the members that may not have it. */
  readonly members: readonly {
    readonly name: string;
    readonly role: 'owner' | 'heir' | 'candidate' | 'ineligible';
    readonly rank: number | undefined;
    readonly reason: string;
  }[];
  /** Its route and the routers that have it from this host; absent when it has no route. */
  readonly route?: BgpRouteStatus;
  /** It is a routed VIP, and as far as lbd knows, nothing advertises it. */
  readonly isUnadvertised?: true;
  /** Why no Service would get it now; undefined when lbd knows no reason. */
  readonly obstacle: string | undefined;
  /** Which Services can get it, if it is free but not for all of them. */
  readonly restriction?: string;
  /** The Services that had it last. `keptForMs`: how much longer it is kept for them (keep_released). */
  readonly released?: {
    readonly by: readonly string[];
    readonly agoMs: number;
    readonly keptForMs?: number;
  };
  /** How its owner got it, if this host saw that. `why` is as in the log event `gossip.moved`. */
  readonly lastMove?: {
    readonly from: string;
    readonly to: string;
    readonly why: string;
    readonly agoMs: number;
  };
  /** The flap dampers on this host that currently delay the VIP; absent if there are none. */
  readonly dampers?: readonly DamperStatus[];
  /** lbd chose it for a Service, but could not write the Service's status yet. */
  readonly isUnwritten?: boolean;
  /**
   * This host has the address, and passes packets of older connections to this other one, where they began. Absent when there is none,
   * when it has been down since, and on other hosts.
   */
  readonly formerHost?: string;
  /** Which hosts serve its connections together. Absent when its owner serves them alone on purpose ([local] spread). */
  readonly sharing?: SpreadStatus;
  /** Which host serves the client in `?from=`. Absent without it, and when the client has no address of this family. */
  readonly client?: readonly ClientStatus[];
};

export type SpreadStatus = {
  /** What keeps the owner from sharing; absent when it shares. */
  readonly obstacle?: string;
  /** Only on the owner. */
  readonly measured?: MeasuredStatus;
  readonly hosts: readonly {
    readonly name: string;
    /** Its planned part of all new connections, from 0 to 1. */
    readonly share: number;
    /** Why it has none. */
    readonly reason?: string;
  }[];
};

export type ClientStatus = {
  /** Undefined when lbd cannot tell. */
  readonly host: string | undefined;
  /** Those of the Services, such as `TCP 443`; empty: all. */
  readonly ports: readonly string[];
  readonly reason: string;
};

/** `GET /v1/bgp`: the BGP peers of this host, and the routes that lbd told each of them. */
export type BgpDocument = {
  readonly version: typeof STATUS_VERSION;
  readonly asn: number;
  readonly routerId: Ip;
  readonly peers: readonly BgpPeerStatus[];
  /** The peers that this host does not have because of a `node_selector`; absent when there are none. */
  readonly excluded?: readonly { readonly name: string; readonly reason: string }[];
  readonly routes: readonly BgpRouteStatus[];
};

export type BgpPeerStatus = {
  readonly name: string;
  /** Undefined while it is not known. */
  readonly address: Ip | undefined;
  /** The ASN of the router, or the one that the configuration requires; undefined: any. */
  readonly asn: number | undefined;
  readonly state: 'idle' | 'connecting' | 'established';
  readonly sinceMs: number | undefined;
  /** How many sessions came up since lbd was started. */
  readonly sessions: number;
  /** Routes that lbd told this peer. */
  readonly told: { readonly v4: number; readonly v6: number };
  /** Absent without `bfd`. */
  readonly bfd?:
    | {
        readonly state: 'down' | 'init' | 'up' | 'off';
        readonly intervalMs: number;
        readonly problem: string | undefined;
      }
    | undefined;
  /** Why the session is not established, or why the peer does not get all its routes. */
  readonly reason: string | undefined;
};

export type BgpRouteStatus = {
  readonly prefix: string;
  readonly pool: string | undefined;
  readonly services: readonly string[];
  /** Why lbd tells no router of it; undefined when it does. */
  readonly obstacle: string | undefined;
  /** A remark, such as that the route is an aggregate. */
  readonly note: string | undefined;
  readonly peers: readonly BgpExportStatus[];
};

export type BgpExportStatus = {
  readonly name: string;
  readonly told: boolean;
  /** `64512:100`, `med 7`, `weight 3`. */
  readonly attributes: readonly string[];
  /** The selector of a rule that explains the decision: `matches node_selector "edge" (/etc/lbd.toml:12)`. */
  readonly selector?: string;
  /** The location of the rule that withholds the route from this peer: `/etc/lbd.toml:31`. */
  readonly withheldBy?: string;
  /** Why this peer does not get the route although others do; undefined when it does. */
  readonly reason: string | undefined;
};

/** Something an operator should look at, most urgent first. A document of an older lbd has no `code` and no `remedy`. */
export type Problem = {
  readonly severity: 'error' | 'warning';
  readonly text: string;
  /** What kind of problem it is: a heading of docs/reference/problems.md. Stable. */
  readonly code?: string;
  /** What to type; absent where the text only counts further problems. */
  readonly remedy?: string;
  /** What the problem is about. Absent if it concerns the whole host, and in the status of an older lbd. */
  readonly subjects?: Subjects;
  /** Set on the last entry of a truncated list: the number of problems of this kind that are not listed. */
  readonly omitted?: number;
};

/** The names of the objects that a problem is about, by kind. The main subject comes first. */
export type Subjects = {
  readonly [Kind in
    | 'host'
    | 'nic'
    | 'subnet'
    | 'address'
    | 'service'
    | 'pool'
    | 'peer'
    | 'server'
    | 'name']?: string;
};
