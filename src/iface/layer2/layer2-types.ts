import type { Acquisition, LocalState, MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Instant } from '../../lib/time.ts';
import type { HostView } from '../host/nic-selection.ts';
import type { Scope } from '../probing/resume-checks.ts';
import type { Candidate, DesiredAddress, IfIndex, KernelAddress, MemberDaemonState } from '../types.ts';
import type { WireClaim } from '../wire/wire-claims.ts';
import type { Announcement } from './announcing.ts';
import type { LastRepair } from './repair-backoff.ts';

/** Events, effects and states of the layer 2 VIP state machine in `layer2-vips.ts`. */

export type Layer2Settings = {
  readonly prefix: 'host' | 'subnet';
  /** The minimum kernel lifetime of a VIP; 0 is permanent. The actual lifetime grows with the number of VIPs (`lifetime.ts`). */
  readonly lifetimeMs: number;
  /** The interval for periodic announcements of held VIPs; 0 or absent disables them. */
  readonly announceIntervalMs?: number;
  /** True if the configuration has `verify_vips = false`. */
  readonly skipsVerification?: boolean;
};

/** The NIC and prefix length with which a VIP is added to the kernel. */
export type Target = { readonly ifIndex: IfIndex; readonly prefixLength: number };

/** An address with its NIC and prefix length. */
export type PlacedAddress = Target & { readonly ip: Ip };

/** One frame of an announcement. IPv4 has two forms, an ARP request and an ARP reply; IPv6 has only the first. */
export type AnnouncementFrame = { readonly ip: Ip; readonly form: 'first' | 'second' };

export type Event =
  /** The VIPs that this host should hold, and the free addresses that a Service might get next. */
  | {
      readonly kind: 'desired-changed';
      readonly addresses: readonly DesiredAddress[];
      readonly candidates: readonly Candidate[];
    }
  | { readonly kind: 'host-changed'; readonly host: HostView }
  /** The link went down and is stable again, without a `host-changed` event in between. */
  | { readonly kind: 'link-bounced'; readonly ifIndex: IfIndex }
  /** Kernel notifications about addresses with lbd's protocol tag. `hostV6Count` is the total number of IPv6 addresses on the host. */
  | {
      readonly kind: 'addresses-changed';
      readonly present: readonly KernelAddress[];
      readonly gone: readonly PlacedAddress[];
      readonly hostV6Count?: number;
    }
  /** Removes VIPs at once, because this host is not, or may not be, their owner. Only a later `desired-changed` brings them back. */
  | { readonly kind: 'withdraw'; readonly ips: readonly Ip[] }
  /** Announces these VIPs, if they are held, because another machine has stopped answering for them. */
  | { readonly kind: 'announce'; readonly ips: readonly Ip[] }
  /** Other members have released these VIPs. lbd probes again those that a member had answered for. */
  | { readonly kind: 'released'; readonly ips: readonly Ip[] }
  /** The allocator is writing these addresses to Service statuses, because their probes got no reply. */
  | { readonly kind: 'allocated'; readonly ips: readonly Ip[] }
  /** Allows or forbids adding and renewing VIPs on a NIC or subnet. */
  | ({ readonly kind: 'renewals'; readonly allowed: boolean } & Scope)
  /** An ARP or NDP frame claimed an address. `member` is set if the sender is a cluster member, so the election resolves any conflict. */
  | {
      readonly kind: 'claim-heard';
      readonly ifIndex: IfIndex;
      readonly claim: WireClaim;
      readonly member?: MemberDaemonState | undefined;
    }
  /** The NIC failed to send the probes for these addresses. */
  | { readonly kind: 'probes-unsent'; readonly ips: readonly Ip[] }
  | { readonly kind: 'announcements-unsent'; readonly frames: readonly AnnouncementFrame[] }
  /** The kernel's responses to one `program` effect. Lifetimes count from `sentAt`. */
  | { readonly kind: 'programmed'; readonly outcomes: readonly VipOutcome[]; readonly sentAt: Instant }
  | { readonly kind: 'settings-changed'; readonly settings: Layer2Settings }
  /** The daemon is stopping, not restarting, so all VIPs must be removed. */
  | { readonly kind: 'stopped' }
  | { readonly kind: 'time-passed' };

/** The events that come from the host: its NICs, its kernel and its configuration. */
export type HostEvent = Extract<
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

export type VipRequest = Target & {
  /** `add` fails if the address exists. `renew` would recreate an expired address, which is why it has a deadline. */
  readonly op: 'add' | 'renew' | 'remove';
  readonly ip: Ip;
  readonly lifetimeMs: number;
};

export type VipOutcome =
  | { readonly ok: true; readonly request: VipRequest }
  /** `errno` is ETIME when the deadline had passed and nothing was sent. */
  | {
      readonly ok: false;
      readonly request: VipRequest;
      readonly errno: string;
      readonly message: string;
    };

export type Effect =
  /** One batch of kernel requests. The driver does not send it after `deadline` (safety rule 2). */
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
      /** Which gratuitous ARP frames to send. For announcements only. */
      readonly form?: Announcement['form'];
    }
  | { readonly kind: 'state-changed'; readonly ip: Ip; readonly state: LocalState }
  /** A candidate address has a new probe result, so the allocation may change. `isSilence` is set if the probes got no reply. */
  | { readonly kind: 'evidence-changed'; readonly isSilence?: true }
  | { readonly kind: 'report'; readonly report: Report };

/** An ARP or NDP frame to send. A `request` has this host's IP as its source, and a `probe` has no source IP. */
export type Frame = Omit<Extract<Effect, { kind: 'send' }>, 'kind' | 'frame'> & {
  readonly frame: 'probe' | 'request' | 'announce';
};

/** A report about a VIP, with its context at the time of the report. */
export type AddressReport = {
  readonly report: Report;
  /** The Services that use the VIP. */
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
  /** The VIP's previous owner seems dead but still answers, so the failover waits. `addresses` counts the VIPs that wait for that owner. */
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
  /** The VIP's kernel lifetime expired, or lbd missed the renewal deadline. */
  | { readonly kind: 'lost'; readonly ip: Ip; readonly ifIndex: IfIndex }
  | { readonly kind: 'dropped'; readonly ip: Ip; readonly wasHeld: boolean };

export type ConflictingMachine = {
  readonly mac: Mac;
  readonly lastSeenAt: Instant;
  readonly defendedAt: Instant | undefined;
  /** The number of unanswered probes since the machine's last frame. */
  readonly misses: number;
};

export type HeldVip = {
  readonly status: 'held';
  target: Target;
  /** Set while lbd changes the VIP's prefix length. The VIP stays at `target` until the kernel has both addresses. */
  prefixChange: { readonly target: Target; readonly attempts: number; readonly retryAt: Instant } | undefined;
  readonly since: Instant;
  /** When the kernel removes the VIP unless it is renewed; `NEVER` if it is permanent. */
  validUntil: Instant;
  /** When the current lifetime began, or when lbd found the VIP in the kernel. */
  renewedAt: Instant;
  /** How long to keep the VIP while the host's own address in its subnet is missing from the NIC. */
  graceUntil: Instant | undefined;
  /** Set while the VIP is kept out of the kernel during the grace period, where it would displace the host's own address as primary. */
  suspendReason: string | undefined;
  /** A machine outside the cluster that claims this VIP. */
  conflict: ConflictingMachine | undefined;
  /** Another cluster member that claims this VIP, with the times of the first and last frame of its ongoing claim. */
  memberClaim: { readonly mac: Mac; readonly since: Instant; readonly lastSeenAt: Instant } | undefined;
  /** Why the last renewal failed. */
  renewError: string | undefined;
  repairs: number;
  /** When lbd first noticed that something else had removed the VIP from the kernel. */
  missingSince: Instant | undefined;
  lastRepair: LastRepair | undefined;
  /** True while the kernel's response to the last repair is outstanding. */
  isRepairing: boolean;
};

export type VipState =
  | { readonly status: 'waiting'; readonly why: 'no-interface' | 'foreign'; readonly reason: string }
  | { readonly status: 'probing'; readonly target: Target; readonly attempts: number }
  | { readonly status: 'adding'; readonly target: Target; readonly attempts: number }
  | HeldVip
  | {
      readonly status: 'conflict';
      readonly target: Target;
      readonly mac: Mac;
      /** When lbd probes the address again. */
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
