import type { IfIndex } from '../../iface/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import type { Family, Ip } from '../../lib/ip.ts';

/** For which packets the table `lbd-ring` has a next host, or a delay. */
export type GateRing = {
  readonly ports: readonly { readonly ip: Ip; readonly port: number }[];
  readonly nics: readonly { readonly ifIndex: number; readonly isDelayed: boolean }[];
  /** The host passes other hosts' packets on, but sends none around itself. */
  readonly isJoining?: boolean | undefined;
};

/** The ring's packets that the gate has given to Cilium, by the names of the table's counters. */
export type RingCounts = Readonly<Record<'delivered' | 'unknown' | 'limited', number>>;

export const SIGHTING_KINDS = ['unanswered', 'answered', 'probed'] as const;
/** Without `only`, it asks for all TCP ports. */
export type SightingQuery = {
  readonly kind: (typeof SIGHTING_KINDS)[number];
  readonly only?: { readonly ip: Ip; readonly port: number } | undefined;
};
export type GateSighting = {
  readonly ip: Ip;
  readonly port: number;
  readonly ageMs: number;
  readonly attempts: number;
};

/** The eBPF program that takes TCP packets past Cilium to lbd's nftables tables (`features/ebpf`), as those tables' features use it. */
export type Gate = {
  /** Packets may be coming through the gate. Unlike `isActive`, this is also true just after a restart, and while it is detaching. */
  readonly isInUse: boolean;
  /** The gate is enabled and attached. */
  readonly isActive: boolean;
  /** The gate is active, and knows all of this host's connections. */
  readonly isForwarding: boolean;
  /** Whether cilium-agent says that it handles Services, and undefined until it has. A kube-proxy may run beside it. */
  readonly isProxyReplaced: boolean | undefined;
  /** Cilium runs here, and the gate may be attached as soon as its agent has answered. */
  readonly isPending: boolean;
  /** Why the gate is not active although it is enabled. */
  readonly whyUnavailable: string | undefined;
  /** The Services whose ports exceed the gate's limit. The same set while they do not change. */
  readonly omittedServices: ReadonlySet<ServiceKey>;
  /** Calls `listener` whenever a member of this type may have changed. */
  onChange(listener: () => void): void;

  /** Sets the VIPs for which the table `lbd` has a previous owner. */
  setMovedVips(vips: readonly { readonly ip: Ip; readonly ifIndex: IfIndex }[]): void;
  /** Why the gate does not track the VIP's connections: Cilium keeps them by itself, or its ports exceed the limit. */
  exemptionOf(vip: Ip): 'maglev' | 'too-large' | undefined;
  /** Counts the connections to `vips` that this host serves. Undefined if unknown. */
  countConnections(vips: ReadonlySet<Ip>): Promise<number | undefined>;

  /**
   * Whether the gate passes the ring's packets. One that is turned off does so until no connection depends on it, and stays attached
   * until the ring is closed.
   */
  readonly carriesRing: boolean;
  /** Resolves when that has taken effect, has failed, or takes too long. Until the first call, the previous process's ring stays. */
  setRing(family: Family, ring: GateRing): Promise<void>;
  /** Since the gate was attached. */
  ringCounts(family: Family): RingCounts | undefined;

  /** What the gate has seen of clients' handshakes, as the observer's sets of the same names have it. Empty if the helper fails. */
  sightings(query: SightingQuery): Promise<readonly GateSighting[]>;
  /** Whether the Service's replies leave from the pod's node (DSR). */
  usesDsr(service: Service): boolean;

  /** Sets the ports for which the table `lbd-dead-nodes` has rules. Resolves when that has taken effect or has failed. */
  setRedirects(ports: readonly { readonly vip: Ip; readonly port: number }[]): Promise<void>;
  whyNotRedirected(service: Service): string | undefined;
  /** Whether the gate has stopped redirecting connections to one of the Service's VIPs, because they got no answer. */
  isUnanswered(service: Service): boolean;
  readonly mayRedirectToLocalPods: boolean;
};
