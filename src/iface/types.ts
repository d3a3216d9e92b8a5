import type { Acquisition } from '../election/types.ts';
import type { Family, Ip, Prefix } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import type { Instant } from '../lib/time.ts';

export type IfIndex = number & { readonly __brand: 'IfIndex' };

/** The protocol number that marks lbd's addresses (IFA_PROTO, Linux 5.18) and routes. The kernel has not assigned it to anything. */
export const LBD_PROTOCOL = 108;

/** How many times lbd renews a layer 2 VIP within one kernel lifetime. */
export const RENEWALS_PER_LIFETIME = 4;

/** A link as rtnetlink reports it (RTM_NEWLINK), reduced to what lbd uses. */
export type Link = {
  readonly index: IfIndex;
  readonly name: string;
  /** The alternative names (IFLA_ALT_IFNAME), if any. No other link has one of them as any of its names. */
  readonly altNames?: readonly string[];
  /** The interface flags (IFF_* in linux/if.h). */
  readonly flags: number;
  /** The hardware type (ARPHRD_*); 1 is Ethernet. */
  readonly type: number;
  readonly mac: Mac | undefined;
  /** Set if another program changed the MAC by which lbd recognises its dummy link. `mac` keeps the original value. */
  readonly hasLostMac?: true;
  /** IFLA_MASTER: the bridge, bond or VRF that this link belongs to. */
  readonly master: IfIndex | undefined;
  /** IFLA_INFO_KIND: `bridge`, `bond`, `veth`, `dummy`; undefined for a physical NIC. */
  readonly kind: string | undefined;
  /** Whether sysfs calls the link a Wi-Fi NIC. Unset for a virtual link, and if sysfs does not show the link. */
  readonly isWireless?: boolean;
};

/** An address as rtnetlink reports it (RTM_NEWADDR). */
export type KernelAddress = {
  readonly ifIndex: IfIndex;
  readonly ip: Ip;
  readonly prefixLength: number;
  /** The point-to-point peer (IFA_ADDRESS, if it differs from IFA_LOCAL). The prefix length applies to the peer. */
  readonly peer?: Ip;
  /** The address scope (RT_SCOPE_*). */
  readonly scope: number;
  /** The address flags (IFA_F_*), from IFA_FLAGS if the kernel sends it. */
  readonly flags: number;
  /** Which program added the address (IFA_PROTO); undefined if none is set, or before Linux 5.18. */
  readonly protocol: number | undefined;
  /** Set if another program changed the address, which clears lbd's IFA_PROTO attribute. `protocol` keeps the original value. */
  readonly hasLostProtocolTag?: true;
  /** Set if another program deleted the address's route from the local table. The host then does not answer for the address. */
  readonly hasLostRoute?: true;
  /** The remaining preferred lifetime (IFA_CACHEINFO); Infinity if permanent. */
  readonly preferredSeconds: number;
  readonly validSeconds: number;
  /** Creation time in centiseconds since boot (IFA_CACHEINFO). Later changes to the address do not update it. */
  readonly addedCs?: number;
  /** Set if the route to its subnet has a metric (IFA_RT_PRIORITY). */
  readonly hasMetric?: true;
};

/** A request to the kernel to change one address. */
export type AddressRequest =
  | {
      /** `add` fails with EEXIST if the address exists. `replace` renews the address, or creates it if it is missing. */
      readonly kind: 'add' | 'replace';
      readonly ifIndex: IfIndex;
      readonly ip: Ip;
      readonly prefixLength: number;
      readonly peer?: Ip;
      /** The address scope (RT_SCOPE_*). */
      readonly scope: number;
      /** The address flags (IFA_F_*). */
      readonly flags: number;
      /** The preferred lifetime, in whole seconds from 0 to `validSeconds`; Infinity for permanent. */
      readonly preferredSeconds: number;
      /** The valid lifetime, in whole seconds from 1; Infinity for permanent. */
      readonly validSeconds: number;
      /** The number that marks the address as lbd's (IFA_PROTO). */
      readonly protocol: number;
      /** The label of an IPv4 address (IFA_LABEL); by default the NIC's name. The kernel ignores it if the address exists. */
      readonly label?: string;
    }
  | {
      readonly kind: 'delete';
      readonly ifIndex: IfIndex;
      readonly ip: Ip;
      readonly prefixLength: number;
      readonly peer?: Ip;
    };

/** A request to the kernel to change lbd's dummy link. */
export type LinkRequest =
  /** Creates the link. Fails with EEXIST if the name is taken, or with EOPNOTSUPP if the kernel does not support the link type. */
  | {
      readonly kind: 'create-link';
      readonly name: string;
      readonly type: 'dummy' | 'bridge';
      readonly mac: Mac;
    }
  /**
   * Sets `promote_secondaries` (IPv4) or disables the link-local address (IPv6) while the link is still down. One request per family,
   * because the kernel rejects a whole request that includes a disabled family (EAFNOSUPPORT with `ipv6.disable=1`).
   */
  | { readonly kind: 'configure-link'; readonly ifIndex: IfIndex; readonly family: Family }
  | { readonly kind: 'raise-link'; readonly ifIndex: IfIndex }
  /** Sets the MAC by which lbd recognises the link. */
  | { readonly kind: 'mark-link'; readonly ifIndex: IfIndex; readonly mac: Mac }
  | { readonly kind: 'delete-link'; readonly ifIndex: IfIndex };

/** A request to the kernel to add or delete one of lbd's routes. */
export type RouteRequest = {
  /** `add-route` fails with EEXIST if the table already has a route to the destination. */
  readonly kind: 'add-route' | 'delete-route';
  readonly ifIndex: IfIndex;
  readonly destination: Prefix;
  readonly table: number;
  readonly protocol: number;
  /** The route's preferred source address (`src`), if any. */
  readonly source?: Ip;
  /** The route's metric. If absent, the kernel's default applies: 0 for IPv4 and 1024 for IPv6. */
  readonly metric?: number;
  /** The lifetime of an IPv6 route. If absent, the route is permanent. */
  readonly expiresSeconds?: number;
  /** Set for a route of type `local`. Such a route is inserted before other routes to the destination; only a duplicate fails. */
  readonly isLocal?: true;
};

export type KernelRequest = AddressRequest | LinkRequest | RouteRequest;

/** A route as rtnetlink reports it (RTM_NEWROUTE), reduced to what lbd uses. */
export type KernelRoute = {
  readonly family: 'v4' | 'v6';
  readonly destination: Prefix;
  readonly gateway: Ip | undefined;
  readonly ifIndex: IfIndex | undefined;
  /** The preferred source address (`src`). Decoded only for routes via a gateway and for lbd's local routes. */
  readonly source?: Ip;
  readonly metric: number;
  readonly table: number;
  readonly protocol: number;
  readonly type: number;
};

/** An entry of the kernel's neighbour table (ARP or NDP). */
export type Neighbour = {
  readonly ifIndex: IfIndex;
  readonly ip: Ip;
  /** The neighbour's MAC. Undefined while the kernel resolves the address, or if resolution failed. */
  readonly mac: Mac | undefined;
  /** Whether the neighbour is a router. Always false for IPv4. */
  readonly isRouter: boolean;
  /** Whether the kernel has confirmed a learnt MAC lately. Absent for a static entry, and while the kernel probes. */
  readonly state?: 'reachable' | 'stale';
};

/** A policy routing rule, reduced to what lbd uses. */
export type KernelRule = {
  readonly priority: number;
  readonly from: Prefix;
  /** The destination prefix that the rule matches. If absent, it matches all destinations. */
  readonly to?: Prefix;
  /** The name of the input interface (`iif`). If absent, the rule matches all packets, including locally generated ones. */
  readonly incoming?: string;
  /** `fwmark`: the rule matches packets whose mark has this `value` in the bits of `mask`. */
  readonly mark?: { readonly value: number; readonly mask: number };
  readonly isBlackhole?: true;
  /** `goto`: the priority at which the kernel continues, without a lookup. A rule must exist there. */
  readonly goto?: number;
  /** `nop`: the rule does nothing, and only serves as the target of a `goto`. */
  readonly isNop?: true;
  readonly table: number;
  readonly protocol: number;
  /** `suppress_prefixlength`: the rule ignores routes whose prefix length is at most this value. */
  readonly suppressPrefixLength: number | undefined;
};

/** A desired address: a layer 2 VIP that this host should hold. lbd compares the full list with the kernel's addresses. */
export type DesiredAddress = {
  readonly ip: Ip;
  /** The Services that use the VIP, as `namespace/name`, for messages. */
  readonly services: readonly string[];
  /** How this host acquires the VIP, such as by hand-over or failover. This decides how lbd probes it. Absent if the VIP had no owner. */
  readonly acquisition?: Acquisition;
  /** Set if the VIP's DHCP lease is lost. This host then releases the VIP as soon as another machine sends ARP or NDP for it. */
  readonly isLeaseLost?: true;
};

/** A free IP that a Service might get next. lbd probes it ahead of time, so that the Service need not wait for probes. */
export type ProbeCandidate = {
  readonly ip: Ip;
  /** `now`: a Service is waiting for the probe result. `next`: the lowest free address of its pool. `later`: any other. */
  readonly urgency: 'now' | 'next' | 'later';
};

/** Whether lbd on another member is believed to be running (`runs`), or has exited and left its VIPs in the kernel (`ended`). */
export type MemberDaemonState = 'runs' | 'ended';

/** The latest ARP or NDP probe result for an address. It decides whether lbd may start to use the address. */
export type ProbeResult =
  | { readonly kind: 'silent'; readonly at: Instant }
  | {
      readonly kind: 'answered';
      readonly mac: Mac;
      readonly at: Instant;
      readonly retryAt: Instant;
      /** When a cluster member first answered for this IP although no Service has it. That member is expected to release it soon. */
      readonly releasingSince?: Instant;
    };

/** The state of a VIP on this host, for status, Events and the allocator. */
export type AddressStatus = {
  readonly ip: Ip;
  readonly services: readonly string[];
  readonly state:
    | 'no-interface'
    | 'foreign'
    | 'conflict'
    | 'probing'
    | 'adding'
    | 'held'
    | 'failed'
    | 'removing'
    /** A routed VIP that only other hosts serve. */
    | 'elsewhere'
    /** No host is eligible to serve this VIP. A layer 2 VIP has this state only in a single-host setup. */
    | 'unserved';
  /** `local`: a layer 2 VIP, on one host's NIC. `virtual`: a routed VIP, on the dummy link of every eligible host. */
  readonly kind: 'local' | 'virtual';
  readonly interface: string | undefined;
  readonly prefixLength: number | undefined;
  /** Time until the kernel removes the VIP unless it is renewed; undefined if the VIP is not held. */
  readonly lifetimeLeftMs: number | 'permanent' | undefined;
  readonly heldSinceMs: number | undefined;
  /** How often the VIP was announced, counting only frames that left the host. */
  readonly announcements: number;
  /** The number of announcement frames that the NIC failed to send. */
  readonly unsentFrames: number;
  /** How often lbd has restored the held VIP after another program removed or changed it. */
  readonly repairs: number;
  /** A message for the operator, set if this host holds the VIP and another cluster member also answers for it. */
  readonly disputed?: string | undefined;
  /** The other machine that answers for a VIP that is in conflict or disputed. */
  readonly otherMac?: string | undefined;
  /** For the operator: why the VIP is not held, or what is wrong with a held VIP. */
  readonly reason: string | undefined;
};

/** The expected and actual values of one ARP sysctl of a NIC, for status. */
export type SysctlState = {
  readonly interface: string;
  /** The sysctl's name, such as `net.ipv4.conf.eth0.arp_ignore`. */
  readonly key: string;
  readonly expected: string;
  /** The value in effect: the greater of `conf.all` and the NIC's own. */
  readonly current: string | undefined;
  /** The NIC's value before lbd first changed it, possibly in an earlier run; undefined if lbd never changed it. */
  readonly before: string | undefined;
  readonly drifts: number;
  readonly error: string | undefined;
};
