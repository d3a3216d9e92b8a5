/** Events, effects and states of the layer 2 VIP state machine in `layer2-vips.ts`. */

import type { Acquisition, MemberName, VipStateOnHost } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Instant } from '../../lib/time.ts';
import type { HostView } from '../host/nic-selection.ts';
import type { RenewalScope } from '../probing/resume-checks.ts';
import type { DesiredAddress, IfIndex, KernelAddress, MemberDaemonState, ProbeCandidate } from '../types.ts';
import type { ArpNdpSender } from '../wire/arp-ndp-sender.ts';
import type { Announcement } from './announcing.ts';
import type { LastRepair } from './repair-backoff.ts';

export type Layer2Settings = {
  readonly prefix: 'host' | 'subnet';
  /** The exceptions to `prefix`. */
  readonly prefixByVip?: Readonly<Record<Ip, 'host' | 'subnet'>>;
  /** The minimum kernel lifetime of a VIP; 0 is permanent. The actual lifetime grows with the number of VIPs (`lifetime.ts`). */
  readonly lifetimeMs: number;
  /** The interval for periodic announcements of held VIPs; 0 or absent disables them. */
  readonly announceIntervalMs?: number;
  /** Whether this host checks that other hosts' VIPs answer ARP or NDP. Default: true. */
  readonly verifyVips?: boolean;
};

/** The NIC and prefix length with which a VIP is added to the kernel. */
export type NicAndPrefix = { readonly ifIndex: IfIndex; readonly prefixLength: number };

/** An address with its NIC and prefix length. */
export type PlacedAddress = NicAndPrefix & { readonly ip: Ip };

/** One frame of a VIP's announcement. `first` is a gratuitous ARP request or an IPv6 advertisement; `second` is the ARP reply. */
export type AnnouncementFrame = { readonly ip: Ip; readonly form: 'first' | 'second' };

export type Event =
  /** The desired state: the VIPs that this host should hold, and the free IPs to probe because a Service might get them next. */
  | {
      readonly kind: 'grants-changed';
      readonly addresses: readonly DesiredAddress[];
      readonly candidates: readonly ProbeCandidate[];
    }
  | { readonly kind: 'host-changed'; readonly host: HostView }
  /** A link went down and came back up so quickly that no `host-changed` event reported it. */
  | { readonly kind: 'link-bounced'; readonly ifIndex: IfIndex }
  /** The kernel reported lbd's addresses as added, changed or removed. `hostV6Count` counts all IPv6 addresses on the host. */
  | {
      readonly kind: 'addresses-changed';
      readonly present: readonly KernelAddress[];
      readonly gone: readonly PlacedAddress[];
      readonly hostV6Count?: number;
    }
  /** Removes VIPs at once, because another host may own them. They stay removed until the next `grants-changed` event. */
  | { readonly kind: 'withdraw'; readonly ips: readonly Ip[] }
  /** Announces these VIPs, if they are held, because another machine has stopped answering for them. */
  | { readonly kind: 'announce'; readonly ips: readonly Ip[] }
  /** Other members have released these VIPs, so lbd discards their cached probe replies and probes the IPs again. */
  | { readonly kind: 'released'; readonly ips: readonly Ip[] }
  /** The allocator is writing these IPs to Service statuses. lbd probes each once more, in case a machine has started to use it. */
  | { readonly kind: 'allocated'; readonly ips: readonly Ip[] }
  /** Allows or forbids adding and renewing VIPs on a NIC or subnet. With `wasOnlyStalled`, the probes sent so far still count. */
  | ({
      readonly kind: 'renewals';
      readonly allowed: boolean;
      readonly wasOnlyStalled?: boolean;
    } & RenewalScope)
  /** An ARP or NDP frame shows that another machine uses or probes an IP. `member` is set if the sender is a cluster member. */
  | {
      readonly kind: 'sender-seen';
      readonly ifIndex: IfIndex;
      readonly sender: ArpNdpSender;
      readonly member?: MemberDaemonState | undefined;
    }
  /** The NIC failed to send the probes for these addresses. */
  | { readonly kind: 'probes-unsent'; readonly ips: readonly Ip[] }
  | { readonly kind: 'announcements-unsent'; readonly frames: readonly AnnouncementFrame[] }
  /** The kernel's responses to one batch of netlink writes (a `program` effect). Address lifetimes count from `sentAt`. */
  | { readonly kind: 'programmed'; readonly outcomes: readonly VipOutcome[]; readonly sentAt: Instant }
  | { readonly kind: 'settings-changed'; readonly settings: Layer2Settings }
  /** The daemon is stopping, not restarting, so all VIPs must be removed. */
  | { readonly kind: 'stopped' }
  | { readonly kind: 'time-passed' };

/** The events that `Layer2Driver` sends to the state machine, as opposed to those from the election. */
export type DriverEvent = Extract<
  Event,
  {
    kind:
      | 'host-changed'
      | 'link-bounced'
      | 'addresses-changed'
      | 'probes-unsent'
      | 'announcements-unsent'
      | 'programmed'
      | 'settings-changed'
      | 'allocated'
      | 'stopped';
  }
>;

export type VipRequest = NicAndPrefix & {
  /** `add` fails if the address exists. `renew` extends its lifetime, but would also recreate an expired VIP, so it has a deadline. */
  readonly op: 'add' | 'renew' | 'remove';
  readonly ip: Ip;
  readonly lifetimeMs: number;
};

export type VipOutcome =
  | { readonly ok: true; readonly request: VipRequest }
  /** A failed request. `errno` is ETIME if its deadline had passed, so that it was never sent. */
  | { readonly ok: false; readonly request: VipRequest; readonly errno: string; readonly message: string };

export type Effect =
  /** Writes one batch of address changes to the kernel by netlink. Not sent after `deadline`, as the VIPs may have a new owner. */
  | {
      readonly kind: 'program';
      readonly requests: readonly VipRequest[];
      readonly deadline: Instant | undefined;
    }
  | {
      readonly kind: 'send';
      readonly frame: 'probe' | 'announce';
      readonly ip: Ip;
      readonly ifIndex: IfIndex;
      /** The destination MAC of a unicast probe; undefined for a broadcast. */
      readonly to: Mac | undefined;
      /** Set if this host is not trying to acquire the address, so lbd on other hosts can ignore the probe. */
      readonly isRoutine?: true;
      /** Which gratuitous ARP frames an announcement sends: the request (`first`), the reply (`second`) or both. */
      readonly form?: Announcement['form'];
    }
  | { readonly kind: 'state-changed'; readonly ip: Ip; readonly state: VipStateOnHost }
  /** Allocation must run again, because a free IP has a new probe result. `isFree` is set if the probes got no reply. */
  | { readonly kind: 'probe-result-changed'; readonly isFree?: true }
  | { readonly kind: 'report'; readonly report: Report };

/** An ARP or NDP frame to send. A `request` has this host's IP as its source, and a `probe` has no source IP. A `reply` answers a probe. */
export type Frame = Omit<Extract<Effect, { kind: 'send' }>, 'kind' | 'frame'> & {
  readonly frame: 'probe' | 'request' | 'reply' | 'announce';
};

/** An event for the log about one VIP. It includes the VIP's Services, and how this host acquired the VIP. */
export type AddressReport = {
  readonly report: Report;
  readonly services: readonly string[];
  /** How this host acquired the VIP, if the election granted it. The field name is part of the log format. */
  readonly entry?: Acquisition | undefined;
};

/** What happened to a VIP, for the log, Events and metrics. Kinds and fields are released names: each is logged as `address.<kind>`. */
export type Report =
  | { readonly kind: 'held'; readonly ip: Ip; readonly ifIndex: IfIndex; readonly how: 'taken' | 'adopted' }
  | {
      readonly kind: 'waiting';
      readonly ip: Ip;
      readonly why: 'no-interface' | 'foreign';
      readonly reason: string;
      readonly wasHeld: boolean;
    }
  | { readonly kind: 'conflict'; readonly ip: Ip; readonly mac: Mac; readonly ifIndex: IfIndex }
  /** The failover waits, because the VIP's previous owner seems dead but still answers ARP or NDP. `addresses` counts the waiting VIPs. */
  | {
      readonly kind: 'still-served';
      readonly ip: Ip;
      readonly ifIndex: IfIndex;
      readonly by: MemberName;
      readonly mac: Mac;
      readonly addresses: number;
    }
  | { readonly kind: 'rival-heard'; readonly ip: Ip; readonly mac: Mac; readonly ifIndex: IfIndex }
  | { readonly kind: 'add-failed'; readonly ip: Ip; readonly ifIndex: IfIndex; readonly reason: string }
  | { readonly kind: 'renew-failed'; readonly ip: Ip; readonly ifIndex: IfIndex; readonly reason: string }
  | { readonly kind: 'remove-failed'; readonly ip: Ip; readonly ifIndex: IfIndex; readonly reason: string }
  | {
      readonly kind: 'repaired';
      readonly ip: Ip;
      readonly ifIndex: IfIndex;
      /** What another program had done to the VIP. */
      readonly was: 'removed' | 'changed';
      readonly repairs: number;
    }
  /** This host lost the VIP, because its kernel lifetime expired or lbd missed the renewal deadline. */
  | { readonly kind: 'lost'; readonly ip: Ip; readonly ifIndex: IfIndex }
  | { readonly kind: 'dropped'; readonly ip: Ip; readonly wasHeld: boolean };

export type ConflictingMachine = {
  readonly mac: Mac;
  readonly lastSeenAt: Instant;
  readonly defendedAt: Instant | undefined;
  /** The number of unanswered probes since the conflicting machine's last ARP or NDP frame. */
  readonly unansweredProbes: number;
};

export type HeldVip = {
  readonly status: 'held';
  target: NicAndPrefix;
  /** Set while lbd changes the VIP's prefix length. The VIP stays at `target` until the kernel has both addresses. */
  prefixChange:
    | { readonly target: NicAndPrefix; readonly attempts: number; readonly retryAt: Instant }
    | undefined;
  readonly since: Instant;
  /** When the kernel removes the VIP unless it is renewed; `NEVER` if it is permanent. */
  validUntil: Instant;
  /** When the VIP's current kernel lifetime began, or when lbd found the VIP in the kernel. */
  renewedAt: Instant;
  /** Set while the NIC has no host address in the VIP's subnet. lbd releases the VIP at this time if the address is still missing. */
  graceUntil: Instant | undefined;
  /** Until when lbd releases the VIP to a machine outside the cluster, and does not defend it. */
  yieldsUntil?: Instant;
  /** Why lbd has temporarily removed the VIP. Without the host's own address, the VIP would become the subnet's primary address. */
  suspendReason: string | undefined;
  /** A machine outside the cluster that also answers ARP or NDP for this VIP. */
  conflict: ConflictingMachine | undefined;
  /** Another cluster member that also answers ARP or NDP for this VIP, with the times of its first and latest frame. */
  conflictingMember: { readonly mac: Mac; readonly since: Instant; readonly lastSeenAt: Instant } | undefined;
  renewError: string | undefined;
  repairs: number;
  /** When lbd first noticed that something else had removed the VIP from the kernel. */
  missingSince: Instant | undefined;
  lastRepair: LastRepair | undefined;
  /** True from when lbd requests a repair of the VIP until the kernel accepts it. */
  isRepairing: boolean;
};

/** The state of a layer 2 VIP on this host. `layer2-vips.ts` has the transitions. */
export type Layer2VipState =
  | { readonly status: 'waiting'; readonly why: 'no-interface' | 'foreign'; readonly reason: string }
  | { readonly status: 'probing'; readonly target: NicAndPrefix; readonly attempts: number }
  | { readonly status: 'adding'; readonly target: NicAndPrefix; readonly attempts: number }
  | HeldVip
  | {
      readonly status: 'conflict';
      readonly target: NicAndPrefix;
      readonly mac: Mac;
      readonly retryAt: Instant;
    }
  | {
      readonly status: 'failed';
      readonly reason: string;
      readonly attempts: number;
      readonly retryAt: Instant;
    };

export type AddressAvailability =
  | { readonly kind: 'usable' }
  | { readonly kind: 'unknown' }
  | { readonly kind: 'blocked'; readonly reason: string };
