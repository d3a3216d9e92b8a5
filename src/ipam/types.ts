import type { Service, ServiceKey } from '../kube/types.ts';
import type { Ip, Prefix } from '../lib/ip.ts';

/** lbd's decision about one Service's addresses. `explain` says why, in one line, for `lbctl explain`. */
export type Allocation =
  /**
   * The status is right: nothing to do. `foreign` has entries that come from no pool of ours: addresses whose pool was
   * removed (also in `addresses`; they stay) and host names from other controllers. `unmet` is set when the Service asks
   * for something that it cannot have; it keeps its addresses meanwhile.
   */
  | {
      readonly kind: 'settled';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly foreign: readonly string[];
      readonly unmet: Refusal | undefined;
      /** The Service names other pools than that of an address. */
      readonly isElsewhere?: true;
      readonly grant?: Grant;
      readonly explain: string;
    }
  /** Write `addresses` to the status. Until that is done, the Service has `current`. */
  | {
      readonly kind: 'assign';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly current: readonly Ip[];
      /** Undefined when the addresses are in no pool any more, and the write only removes other entries. */
      readonly pool: string | undefined;
      readonly unmet: Refusal | undefined;
      /** The status had `addresses` until another controller emptied or overwrote it. */
      readonly isRestored?: true;
      readonly grant?: Grant;
      readonly ofHosts?: OfHosts;
      readonly explain: string;
    }
  /** Addresses are chosen, but those in `unprobed` have to be probed first. `current` as for `assign`. */
  | {
      readonly kind: 'probing';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly current: readonly Ip[];
      readonly unprobed: readonly Ip[];
      /** A DHCP server has to give the Service an address first. */
      readonly lease?: NeededLease;
      readonly pool: string | undefined;
      readonly ofHosts?: OfHosts;
      readonly explain: string;
    }
  /** Empty the status: lbd no longer handles this Service. */
  | {
      readonly kind: 'release';
      readonly service: ServiceKey;
      readonly addresses: readonly Ip[];
      readonly explain: string;
    }
  /**
   * No address can be given; `reason` is for people, `code` for Events and tests. `stale` has entries that are in the
   * status all the same (unusable ones, or addresses of other Services); if there are any, empty the status.
   */
  | {
      readonly kind: 'refused';
      readonly service: ServiceKey;
      readonly code: RefusalCode;
      readonly reason: string;
      readonly stale: readonly string[];
      readonly ofHosts?: OfHosts;
    };

/** A LoadBalancer Service without an `Allocation`: lbd neither serves it nor changes its addresses. */
export type LeftAlone = {
  readonly service: Service;
  readonly cause:
    | 'class'
    /** An annotation leaves it to another load balancer. */
    | 'annotation'
    /** Another controller wrote addresses that are in no pool. */
    | 'foreign-address'
    /** Another controller wrote only host names. */
    | 'host-name'
    /** It is being deleted and has no VIP. */
    | 'deleting';
  /** Its status has an address of lbd's pools, which no other Service gets. */
  readonly hasPoolAddress: boolean;
};

/** The ports and the sharing key with which a Service has a VIP that others may share, as `grant.ts` writes them. */
export type Grant = string & { readonly __brand: 'Grant' };

export type NeededLease = {
  /** The address that the Service names or had before. */
  readonly ip: Ip | undefined;
  /** No other one will do. */
  readonly isExact: boolean;
  /** It needs no lease of its own: it will share the address that this Service waits for. */
  readonly sharedWith?: ServiceKey;
};

/** For each address in the status that belongs to a host, a sentence that says so. Absent when there is none. */
export type OfHosts = readonly string[];

export type Refusal = { readonly code: RefusalCode; readonly reason: string };

export type RefusalCode =
  | 'pool-exhausted'
  /** No pool is configured, or none gives addresses to Services that do not name it. */
  | 'no-pool'
  | 'unknown-pool'
  /** Another Service or another machine on the network has the address. */
  | 'address-taken'
  | 'address-not-in-pool'
  /** The pool has the address, but its rules keep it back. */
  | 'address-withheld'
  /** The rules of the pools give this Service no address. */
  | 'pool-not-permitted'
  /** A pool may be for the namespace of the Service, whose labels are not known yet. */
  | 'namespace-unknown'
  /** The Services of its namespace have as many addresses of the pool as they may. */
  | 'quota-reached'
  /** Not a unicast address that neighbours can reach. */
  | 'address-unusable'
  /** The address in the status belongs to a host. */
  | 'address-of-host'
  /** The requested value is not a list of addresses. */
  | 'address-invalid'
  /** An annotation's name is nearly one that lbd knows. The Service gets no address before that is corrected. */
  | 'annotation-misspelt'
  /** An annotation under lbd's prefix is unknown. The Service gets its address all the same. */
  | 'annotation-ignored'
  /** Two Services have or want the address, with equal ports or from two controllers. */
  | 'address-conflict'
  | 'family-unavailable';

/** What this host knows about an address from probes and its own state. */
export type AddressAvailability =
  /** Probed recently without an answer; or not a local address here, so that there is no network to probe. */
  | { readonly kind: 'usable' }
  /** Not probed yet, or too long ago. Probe it before use. */
  | { readonly kind: 'unknown' }
  /** Another machine or this host has it; `reason` says which. */
  | { readonly kind: 'blocked'; readonly reason: string };

/** What the outside register of a pool says about addresses that no Service has. */
export type RegisterLookup = {
  /**
   * Why `service` does not get the address; undefined when the register has nothing against it. Without `service`: why
   * Services in general do not.
   */
  readonly objection: (ip: Ip, service: ServiceKey | undefined) => string | undefined;
  /** Whether there is an objection for Services in general. Thousands of addresses may have one, and its text takes time. */
  readonly isTaken: (ip: Ip) => boolean;
  /** The addresses that lbd recorded for the Service, or that a DHCP server gave it. */
  readonly recordedFor: (service: ServiceKey) => readonly Ip[];
};

/** The addresses of a pool with `addresses = ["host"]`, which hosts have as their own. */
export type HostAddressLookup = {
  /** Whether the address may be in the status of the Service although a host has it. Such Services share it. */
  readonly isGiven: (service: Service, ip: Ip) => boolean;
  /** Whether the Service can get it; `unknown` while lbd finds that out. */
  readonly judge: (service: Service, ip: Ip) => AddressAvailability;
};

/**
 * Addresses that the cluster or a host lives on, such as that of the API server. While they are free, no Service gets one of
 * them. A Service that has one keeps it.
 */
export type NeededAddress = {
  readonly prefix: Prefix;
  /** What it is, for people: `the API server of this host's kubeconfig`. */
  readonly why: string;
  /**
   * What is needed may run behind a Service. That Service gets the address if it had it before, or if a pool reserves it for
   * the Service.
   */
  readonly mayBeService?: true;
  /** Only these Services may get the address: they ask for it where others see it, in `spec.externalIPs`. */
  readonly askedBy?: readonly ServiceKey[];
  /** Every host forwards packets for it, so that an aggregate may hold it. */
  readonly isForwarded?: true;
};

/** Who needs the address; undefined when nobody does. `isExempt` leaves out needs that do not count. */
export type NeedLookup = (ip: Ip, isExempt?: (need: NeededAddress) => boolean) => NeededAddress | undefined;

export type PoolUsage = {
  readonly name: string;
  readonly addresses: readonly string[];
  readonly family: 'v4' | 'v6' | 'dual';
  /** Decimal text, because the size of a v6 pool exceeds the exact range of a float. */
  readonly size: string;
  readonly allocated: number;
  /** Free addresses that rules of the pool keep back, as decimal text. Absent when there are none. */
  readonly withheld?: string;
  /**
   * Addresses skipped because another machine or this host has them, or because the cluster lives on them. `count`: the entry
   * stands for so many addresses of a range, of which `ip` is the first. Absent: one.
   */
  readonly blocked: readonly { readonly ip: Ip; readonly reason: string; readonly count?: number }[];
};
