import type { Service, ServiceKey } from '../kube/types.ts';
import type { SharingRecord } from '../lib/allocated-message.ts';
import type { Ip, IpRange, Prefix } from '../lib/ip.ts';

/** The allocator's decision for one Service. `explain` is a one-line reason for `lbctl explain`. */
export type Allocation =
  /**
   * The status needs no change. `unmet` is a request that lbd cannot grant. `foreign` lists the status entries outside all pools.
   * These are other controllers' host names, and VIPs whose pool was removed. Such VIPs are also in `addresses`.
   */
  | {
      readonly kind: 'settled';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly foreign: readonly string[];
      readonly unmet: Refusal | undefined;
      /** A VIP is in a pool that the Service does not request. */
      readonly isInOtherPool?: true;
      /** The names in the Service's `lbd.io/pool` at the time of this decision, separated by commas. Absent if there were none. */
      readonly requestedPools?: string;
      readonly sharingRecord?: SharingRecord;
      readonly explain: string;
    }
  /** Write `addresses` to the status. Until the write succeeds, the Service's VIPs are `current`. */
  | {
      readonly kind: 'assign';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly current: readonly Ip[];
      /** The pool of the VIPs. Undefined if they are outside all pools, and the write only removes other status entries. */
      readonly pool: string | undefined;
      readonly unmet: Refusal | undefined;
      /** The write restores VIPs that another controller removed from the status. */
      readonly isRestored?: true;
      readonly sharingRecord?: SharingRecord;
      readonly hostIpReasons?: HostIpReasons;
      readonly explain: string;
    }
  /**
   * The Service waits for its new VIPs, and meanwhile has `current`. Addresses in `unprobed` await an ARP or NDP probe or an external
   * IPAM record. `explain` describes any other cause.
   */
  | {
      readonly kind: 'probing';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly current: readonly Ip[];
      readonly unprobed: readonly Ip[];
      /** The DHCP lease that the Service waits for. */
      readonly lease?: DhcpLeaseRequest;
      readonly pool: string | undefined;
      readonly hostIpReasons?: HostIpReasons;
      readonly explain: string;
    }
  /** Empty the status, because lbd no longer manages this Service. */
  | {
      readonly kind: 'release';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly explain: string;
    }
  /** The Service gets no VIP. `stale` lists status entries to remove: unusable addresses, or other Services' VIPs. */
  | {
      readonly kind: 'refused';
      readonly service: ServiceKey;
      readonly code: RefusalCode;
      readonly reason: string;
      readonly stale: readonly string[];
      readonly hostIpReasons?: HostIpReasons;
    };

/** A LoadBalancer Service that lbd ignores: it neither serves the Service nor changes its status. */
export type IgnoredService = {
  readonly service: Service;
  readonly cause:
    | 'class'
    /** An annotation such as `kube-vip.io/ignore` leaves the Service to another load balancer. */
    | 'annotation'
    /** Another controller wrote IPs outside all pools to the status. */
    | 'foreign-address'
    /** Another controller wrote only host names to the status. */
    | 'host-name'
    /** The Service is being deleted and has no VIP. */
    | 'deleting';
  /** The status has an address from lbd's pools, which lbd therefore assigns to no other Service. */
  readonly hasPoolAddress: boolean;
};

export type DhcpLeaseRequest = {
  /** The address to request from the DHCP server: the one that the Service requests or had before. */
  readonly ip: Ip | undefined;
  /** The Service accepts no address other than `ip`. */
  readonly isExact: boolean;
  /** The Service whose pending DHCP lease this Service will share, so that it needs no lease of its own. */
  readonly sharedWith?: ServiceKey;
};

/** One message for each IP in a Service's status that is a host's own address, and so cannot be a VIP. */
export type HostIpReasons = readonly string[];

export type Refusal = { readonly code: RefusalCode; readonly reason: string };

export type RefusalCode =
  | 'pool-exhausted'
  /** No pool is configured, or the Service requests none and every pool has `auto_assign = false`. */
  | 'no-pool'
  | 'unknown-pool'
  /** The pool's addresses must not be allocated for now, because its subnet overlaps another network. */
  | 'pool-suspended'
  /** Another Service or another machine on the network uses the address. */
  | 'address-taken'
  | 'address-not-in-pool'
  /** The address is in a pool, but is excluded, reserved or otherwise withheld by the pool's rules. */
  | 'address-withheld'
  /** The pools' namespace or Service restrictions exclude this Service. */
  | 'pool-not-permitted'
  /** A pool has a `namespace_selector`, and the labels of the Service's namespace are not known yet. */
  | 'namespace-unknown'
  /** The Service's namespace has reached the pool's `max_per_namespace`. */
  | 'quota-reached'
  /** The address cannot be a VIP, because it is not a unicast address that other machines can reach. */
  | 'address-unusable'
  /** The IP in the status belongs to a host. */
  | 'address-of-host'
  /** The requested value is not a list of IP addresses. */
  | 'address-invalid'
  /** An annotation's name looks like a typo of a known one, or its value is invalid. The Service gets no VIP until it is corrected. */
  | 'annotation-misspelt'
  /** An annotation is unknown, unsupported or invalid, or a request came after the first allocation. The Service still gets its VIP. */
  | 'annotation-ignored'
  /** Two Services have or request the same VIP, but their ports overlap, or lbd does not manage one of them. */
  | 'address-conflict'
  /** The Service keeps its VIP under its old sharing key, while it waits for the others on the VIP to get the new one. */
  | 'sharing-key-changed'
  | 'family-unavailable';

/** Whether an address is unused on the network, according to this host's probes and its own addresses. */
export type AddressAvailability =
  /** A recent probe got no reply, or the address would be a routed VIP and needs no probe. */
  | { readonly kind: 'usable' }
  /** There is no recent probe. Probe the address before assigning it. */
  | { readonly kind: 'unknown' }
  /** Another machine or this host uses the address. */
  | { readonly kind: 'blocked'; readonly reason: string };

/** Looks up unassigned addresses in a pool's external IPAM records or DHCP leases. */
export type ExternalIpamLookup = {
  /** Returns why external IPAM forbids the address for `service`, if it does. Without `service`: for any new Service. */
  readonly refusalFor: (ip: Ip, service: ServiceKey | undefined) => string | undefined;
  /** Whether the external IPAM forbids the address for a new Service. Faster than `refusalFor()`, which formats a reason. */
  readonly isTaken: (ip: Ip) => boolean;
  /** Returns the addresses that are recorded for the Service in external IPAM, or leased to it by DHCP. */
  readonly recordedFor: (service: ServiceKey) => readonly Ip[];
};

/** Checks host IPs that Services share through a pool with `addresses = ["host"]`. */
export type HostAddressLookup = {
  /** Whether the IP is a host's own address that this Service may use as its VIP. */
  readonly isHostVip: (service: Service, ip: Ip) => boolean;
  /** Whether the Service may get the host's IP as its VIP. `unknown` while lbd checks whether the host uses the Service's ports. */
  readonly availabilityOf: (service: Service, ip: Ip) => AddressAvailability;
};

/** Addresses that the cluster or a host depends on, such as the API server's. lbd never assigns them, but existing VIPs stay. */
export type ProtectedAddress = {
  readonly prefix: Prefix;
  /** A description for messages, such as `the API server of this host's kubeconfig`. */
  readonly why: string;
  /** The address may be the VIP of a Service, such as a load-balanced API server. A Service that had it or has it reserved may get it. */
  readonly mayBeService?: true;
  /** Only these Services may get the address, because they publish it in `spec.externalIPs`. */
  readonly askedBy?: readonly ServiceKey[];
  /** Every host forwards packets for the address, so an advertised aggregate route may cover it. */
  readonly isForwarded?: true;
};

/** Returns the protected prefix that contains an IP, such as the clusterIP range. Skips those for which `isExempt` returns true. */
export type ProtectionLookup = (
  ip: Ip,
  isExempt?: (protection: ProtectedAddress) => boolean,
) => ProtectedAddress | undefined;

/** Addresses that no Service may newly get for now. `reason` completes `pool "dmz" is suspended: …`. */
export type SuspendedRange = { readonly range: IpRange; readonly reason: string };

export type PoolUsage = {
  readonly name: string;
  readonly addresses: readonly string[];
  readonly family: 'v4' | 'v6' | 'dual';
  /** The number of addresses as decimal text, because an IPv6 pool's size exceeds the exact range of a float. */
  readonly size: string;
  readonly allocated: number;
  /** How many free addresses are excluded, reserved or otherwise not assignable, as decimal text. Absent if zero. */
  readonly withheld?: string;
  /** Addresses that were skipped as in use on the network or protected. With `count`, an entry is a range that starts at `ip`. */
  readonly blocked: readonly { readonly ip: Ip; readonly reason: string; readonly count?: number }[];
};
