import type { Acquisition } from '../election/types.ts';
import type { Family, Ip, Prefix } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import type { Instant } from '../lib/time.ts';

export type IfIndex = number & { readonly __brand: 'IfIndex' };

/** IFA_PROTO (if_addr.h, Linux 5.18) of every address lbd adds, and the route protocol of every route. Unassigned upstream. */
export const LBD_PROTOCOL = 108;

/** How often lbd renews each address within its lifetime. */
export const RENEWALS_PER_LIFETIME = 4;

/** A link as rtnetlink reports it (RTM_NEWLINK), reduced to what lbd uses. */
export type Link = {
  readonly index: IfIndex;
  readonly name: string;
  /** IFF_* of if.h. */
  readonly flags: number;
  /** ARPHRD_*: 1 is Ethernet. */
  readonly type: number;
  readonly mac: Mac | undefined;
  /** lbd's own link, to which another program gave another MAC. `mac` is what it was. */
  readonly hasLostMark?: true;
  /** IFLA_MASTER: the bridge, bond or VRF this link is a member of. */
  readonly master: IfIndex | undefined;
  /** IFLA_INFO_KIND: `bridge`, `bond`, `veth`, `dummy`; undefined for a physical NIC. */
  readonly kind: string | undefined;
};

/** An address as rtnetlink reports it (RTM_NEWADDR). */
export type KernelAddress = {
  readonly ifIndex: IfIndex;
  readonly ip: Ip;
  readonly prefixLength: number;
  /** The address at the other end (IFA_ADDRESS beside IFA_LOCAL), to which the prefix length belongs; absent: none. */
  readonly peer?: Ip;
  /** RT_SCOPE_*. */
  readonly scope: number;
  /** IFA_F_*, from IFA_FLAGS when present. */
  readonly flags: number;
  /** IFA_PROTO; undefined when the kernel tells none (older than 5.18, or none set). */
  readonly protocol: number | undefined;
  /** Another program changed the address, and the kernel removed the tag. `protocol` is what it was. */
  readonly hasLostTag?: true;
  /** Another program deleted its route of the local table: the host does not answer for the address, though it is there. */
  readonly hasLostRoute?: true;
  /** IFA_CACHEINFO; seconds, Infinity for permanent. */
  readonly preferredSeconds: number;
  readonly validSeconds: number;
  /**
   * When it was added, in hundredths of a second since the boot (IFA_CACHEINFO). Later changes of the
   * address do not alter this.
   */
  readonly addedCs?: number;
};

/** A request to the kernel to change one address. */
export type AddressRequest =
  | {
      /** `add` fails with EEXIST when the address exists; `replace` renews one, and creates one that is absent. */
      readonly kind: 'add' | 'replace';
      readonly ifIndex: IfIndex;
      readonly ip: Ip;
      readonly prefixLength: number;
      /** As in `KernelAddress`. */
      readonly peer?: Ip;
      /** RT_SCOPE_*. */
      readonly scope: number;
      /** IFA_F_*. */
      readonly flags: number;
      /** Whole seconds from 0 to `validSeconds`; Infinity for permanent. */
      readonly preferredSeconds: number;
      /** Whole seconds from 1; Infinity for permanent. */
      readonly validSeconds: number;
      /** IFA_PROTO. */
      readonly protocol: number;
    }
  | {
      readonly kind: 'delete';
      readonly ifIndex: IfIndex;
      readonly ip: Ip;
      readonly prefixLength: number;
      readonly peer?: Ip;
    };

/** A request to the kernel to change lbd's own link. */
export type LinkRequest =
  /** Fails with EEXIST when the name is taken, with EOPNOTSUPP when the kernel has no such kind of link. */
  | { readonly kind: 'create-link'; readonly name: string; readonly type: string; readonly mac: Mac }
  /**
   * Sets its sysctls while it is still down: `promote_secondaries` (IPv4), and no link-local address (IPv6). Each
   * family has its own request, because the kernel refuses all of a request with a family that it lacks
   * (EAFNOSUPPORT with `ipv6.disable=1`).
   */
  | { readonly kind: 'configure-link'; readonly ifIndex: IfIndex; readonly family: Family }
  | { readonly kind: 'raise-link'; readonly ifIndex: IfIndex }
  /** Sets the MAC by which lbd recognises the link. */
  | { readonly kind: 'mark-link'; readonly ifIndex: IfIndex; readonly mac: Mac }
  | { readonly kind: 'delete-link'; readonly ifIndex: IfIndex };

/** A request to the kernel to change a route over lbd's own link. */
export type RouteRequest = {
  /** `add-route` fails with EEXIST when the table has the destination already. */
  readonly kind: 'add-route' | 'delete-route';
  readonly ifIndex: IfIndex;
  readonly destination: Prefix;
  readonly table: number;
  readonly protocol: number;
  /** The source address of packets that take this route; absent: none. */
  readonly source?: Ip;
  /** Absent: the kernel's default, which is 0 for IPv4 and 1024 for IPv6. */
  readonly metric?: number;
  /** An IPv4 route of type `local`. It goes in front of other routes to the destination, so only the same route causes EEXIST. */
  readonly isLocal?: true;
};

export type KernelRequest = AddressRequest | LinkRequest | RouteRequest;

/** A route, as far as lbd needs it. */
export type KernelRoute = {
  readonly family: 'v4' | 'v6';
  readonly destination: Prefix;
  readonly gateway: Ip | undefined;
  readonly ifIndex: IfIndex | undefined;
  /** The source address of packets that take this route, for a route over a gateway and lbd's local routes; absent: none. */
  readonly source?: Ip;
  readonly metric: number;
  readonly table: number;
  readonly protocol: number;
  readonly type: number;
};

/** Which MAC has an address on a link, from the kernel's neighbour table (ARP, ND). */
export type Neighbour = {
  readonly ifIndex: IfIndex;
  readonly ip: Ip;
  /** Undefined while the kernel asks, and when nobody answered. */
  readonly mac: Mac | undefined;
  /** For IPv6 neighbours only. */
  readonly isRouter: boolean;
};

/** A rule of policy routing that looks up a table or drops packets, as far as lbd needs it. */
export type KernelRule = {
  readonly priority: number;
  readonly from: Prefix;
  /** Absent: packets to all addresses. */
  readonly to?: Prefix;
  /** The name of the interface that packets come in by; absent: any, and also packets of the host itself. */
  readonly incoming?: string;
  /** The rule drops packets and looks up no table. */
  readonly isBlackhole?: true;
  readonly table: number;
  readonly protocol: number;
  /** `suppress_prefixlength`: the rule ignores routes with a prefix no longer than this. Undefined: it uses all routes. */
  readonly suppressPrefixLength: number | undefined;
};

/** An address that lbd wants on this host. The plan always lists all of them, and lbd compares them with the kernel's. */
export type DesiredAddress = {
  readonly ip: Ip;
  /** The Services that use it, for messages: `namespace/name`. */
  readonly services: readonly string[];
  /** How this host may take it; absent: `first`. It matters only until the address is held. */
  readonly entry?: Acquisition;
  /** A DHCP server may have given it to another machine. If one claims it, this host lets go. */
  readonly isLost?: true;
};

/** A free address that a Service might get, and for which lbd probes ahead of time. */
export type Candidate = {
  readonly ip: Ip;
  /** `now`: a Service waits for the answer. `next`: the lowest free one of its pool. `later`: any other. */
  readonly need: 'now' | 'next' | 'later';
};

/**
 * Another cluster member. `runs`: lbd runs there, as far as known. `ended`: lbd stopped there and left its
 * addresses to the kernel.
 */
export type WireMember = 'runs' | 'ended';

/** What the wire said about an address, and when. lbd decides by it whether to use the address for the first time. */
export type WireEvidence =
  | { readonly kind: 'silent'; readonly at: Instant }
  | {
      readonly kind: 'answered';
      readonly mac: Mac;
      readonly at: Instant;
      readonly retryAt: Instant;
      /** Set when a member answers for an address that no Service has: since when. */
      readonly releasingSince?: Instant;
    };

/** The state of an address on this host, for status, Events and the allocator. */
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
    /** Virtual, and left to other hosts. */
    | 'elsewhere'
    /** No host may serve it: a virtual address, or a local one on a host that is alone. */
    | 'unserved';
  /** `local`: on the NIC whose subnet holds it, of one host. `virtual`: on lbd's own link, of every eligible host. */
  readonly kind: 'local' | 'virtual';
  readonly interface: string | undefined;
  readonly prefixLength: number | undefined;
  /** Milliseconds until the kernel would remove it unless renewed; undefined when not held. */
  readonly lifetimeLeftMs: number | 'permanent' | undefined;
  readonly heldSinceMs: number | undefined;
  /** How often it was announced, counting only frames that left the host. */
  readonly announcements: number;
  /** Frames of announcements that the NIC did not take. */
  readonly unsentFrames: number;
  /** How often lbd repaired it since it is held, after another program had removed or changed it. */
  readonly repairs: number;
  /** Set when another cluster member answers for it as well, though it is held here. */
  readonly disputed?: string | undefined;
  /** Why it is not held, or what is wrong with it though it is, for the operator. */
  readonly reason: string | undefined;
};

/** One ARP sysctl of a NIC, as status shows it: what it should be and what it is. */
export type SysctlState = {
  readonly interface: string;
  /** `net.ipv4.conf.eth0.arp_ignore` */
  readonly key: string;
  readonly expected: string;
  /** The value in effect: the greater of `conf.all` and the NIC's own. */
  readonly current: string | undefined;
  /** The NIC's own value before lbd first wrote it, also in an earlier run; undefined when lbd never had to. */
  readonly before: string | undefined;
  readonly drifts: number;
  readonly error: string | undefined;
};
