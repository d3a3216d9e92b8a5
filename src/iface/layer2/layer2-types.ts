import type { Acquisition, LocalState, MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Instant } from '../../lib/time.ts';
import type { HostView } from '../host/nic-selection.ts';
import type { Scope } from '../probing/resume-checks.ts';
import type { Candidate, DesiredAddress, IfIndex, KernelAddress, WireMember } from '../types.ts';
import type { WireClaim } from '../wire/wire-claims.ts';
import type { Announcement } from './announcing.ts';
import type { Repaired } from './repair-backoff.ts';

/** Events, effects and states of the local address machine, which is in `layer2-vips.ts`. */

export type LocalSettings = {
  readonly prefix: 'host' | 'subnet';
  /** Minimum kernel lifetime of each address. It grows with the number of addresses (`lifetime.ts`). 0 is permanent. */
  readonly lifetimeMs: number;
  /** Interval of repeated announcements of held addresses; 0 or absent: none. */
  readonly announceIntervalMs?: number;
  /** `verify_vips = false`. */
  readonly skipsVerification?: boolean;
};

/** NIC and prefix length of an address in the kernel. */
export type Target = { readonly ifIndex: IfIndex; readonly prefixLength: number };

/** An address with its place in the kernel. */
export type Placed = Target & { readonly ip: Ip };

/** One frame of an announcement. IPv4 has two forms, an ARP request and an ARP reply; IPv6 has only the first. */
export type Announced = { readonly ip: Ip; readonly form: 'first' | 'second' };

export type Event =
  /** What the plan wants now, and the free addresses that a Service might get next. */
  | {
      readonly kind: 'desired-changed';
      readonly addresses: readonly DesiredAddress[];
      readonly candidates: readonly Candidate[];
    }
  | { readonly kind: 'host-changed'; readonly host: HostView }
  /** The link went down and is up again for good. No `host-changed` event reported that. */
  | { readonly kind: 'link-bounced'; readonly ifIndex: IfIndex }
  /** Kernel notifications about addresses with lbd's tag. `v6OfHost`: the number of all IPv6 addresses of the host. */
  | {
      readonly kind: 'addresses-changed';
      readonly present: readonly KernelAddress[];
      readonly gone: readonly Placed[];
      readonly v6OfHost?: number;
    }
  /**
   * Remove these at once: this host must not have them, or cannot know whether it may. They stay away until a
   * `desired-changed` lists them.
   */
  | { readonly kind: 'withdraw'; readonly ips: readonly Ip[] }
  /** Announce those of these that this host holds: another station that answered for them has stopped. */
  | { readonly kind: 'announce'; readonly ips: readonly Ip[] }
  /** Their owners in the cluster have given these up. lbd probes again for those for which one of them has answered. */
  | { readonly kind: 'released'; readonly ips: readonly Ip[] }
  /** The allocator writes these into the status of Services now, because the wire was silent. */
  | { readonly kind: 'given'; readonly ips: readonly Ip[] }
  /** While not `allowed`, lbd renews and adds nothing there. */
  | ({ readonly kind: 'renewals'; readonly allowed: boolean } & Scope)
  /** lbd heard this claim on that NIC. `member` is set when the sender takes part in the election, whose claims then decide. */
  | {
      readonly kind: 'claim-heard';
      readonly ifIndex: IfIndex;
      readonly claim: WireClaim;
      readonly member?: WireMember | undefined;
    }
  /** The NIC did not send the probes for these addresses. */
  | { readonly kind: 'probes-unsent'; readonly ips: readonly Ip[] }
  /** The NIC did not send these frames of announcements. */
  | { readonly kind: 'announcements-unsent'; readonly frames: readonly Announced[] }
  /** The kernel's answers to one `program` effect; lifetimes count from `sentAt`. */
  | { readonly kind: 'programmed'; readonly outcomes: readonly Outcome[]; readonly sentAt: Instant }
  | { readonly kind: 'settings-changed'; readonly settings: LocalSettings }
  /** The daemon stops for good: remove all of lbd's addresses. */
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
      | 'given'
      | 'stopped';
  }
>;

export type Program = Target & {
  /** `add` fails when the address exists. `renew` creates an absent address, which is why it has a deadline. */
  readonly op: 'add' | 'renew' | 'remove';
  readonly ip: Ip;
  readonly lifetimeMs: number;
};

export type Outcome =
  | { readonly ok: true; readonly request: Program }
  /** `errno` is ETIME when the deadline had passed and nothing was sent. */
  | { readonly ok: false; readonly request: Program; readonly errno: string; readonly message: string };

export type Effect =
  /** One batch for the kernel. The driver does not send it after `deadline` (safety rule 2). */
  | {
      readonly kind: 'program';
      readonly requests: readonly Program[];
      readonly deadline: Instant | undefined;
    }
  | {
      readonly kind: 'send';
      readonly frame: 'probe' | 'announce';
      readonly ip: Ip;
      readonly ifIndex: IfIndex;
      /** Send the probe to this MAC alone; undefined asks the whole segment. */
      readonly to: Mac | undefined;
      /** This host does not mean to take the address, so lbd on other hosts need not hear the probe. */
      readonly isRoutine?: true;
      /** For announcements only. */
      readonly form?: Announcement['form'];
    }
  /** The state of an address changed. */
  | { readonly kind: 'state-changed'; readonly ip: Ip; readonly state: LocalState }
  /** The evidence about a candidate changed: the allocator may decide otherwise. `isSilence`: nobody answered its probes. */
  | { readonly kind: 'evidence-changed'; readonly isSilence?: true }
  | { readonly kind: 'report'; readonly report: Report };

/** A frame for the wire, as data. A `request` has this host's address as its source, and a `probe` has none. */
export type Frame = Omit<Extract<Effect, { kind: 'send' }>, 'kind' | 'frame'> & {
  readonly frame: 'probe' | 'request' | 'announce';
};

/** A report with what was true when it was made. */
export type AddressReport = {
  readonly report: Report;
  /** The Services that use the address. */
  readonly services: readonly string[];
  /** How this host came to the address, if the election granted it. */
  readonly entry?: Acquisition | undefined;
};

/** What happened to an address, for the log, for Events on its Services and for counters. */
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
  /** The last owner of this address seems gone but still answers, so lbd waits. `addresses`: how many wait for that owner. */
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
      /** What another program had done to it. */
      readonly was: 'removed' | 'changed';
      readonly repairs: number;
    }
  /** It expired, or lbd was too late to renew it. */
  | { readonly kind: 'lost'; readonly ip: Ip; readonly ifIndex: IfIndex }
  | { readonly kind: 'dropped'; readonly ip: Ip; readonly wasHeld: boolean };

export type Rival = {
  readonly mac: Mac;
  readonly heardAt: Instant;
  readonly defendedAt: Instant | undefined;
  /** Probes that it left unanswered since it was last heard. */
  readonly unanswered: number;
};

export type Held = {
  readonly status: 'held';
  target: Target;
  /** Set while lbd adds it with another prefix length. It stays at `target` until the kernel has both. */
  move: { readonly target: Target; readonly attempts: number; readonly retryAt: Instant } | undefined;
  readonly since: Instant;
  /** When the kernel removes it unless renewed; NEVER when permanent. */
  validUntil: Instant;
  /** When its present lifetime began, or when lbd found it in the kernel. */
  renewedAt: Instant;
  /** Set while the host's own subnet is gone from the NIC. */
  graceUntil: Instant | undefined;
  /** Why lbd keeps it out of the kernel during that time: it would harm the host's own address. */
  aside: string | undefined;
  /** A station outside the cluster that claims this address. */
  rival: Rival | undefined;
  /** A cluster member that claims this address: since when without a pause, and when it was last heard. */
  member: { readonly mac: Mac; readonly since: Instant; readonly heardAt: Instant } | undefined;
  /** Why the last renewal failed. */
  failure: string | undefined;
  repairs: number;
  /** Since when it is missing from the kernel although lbd did not remove it. */
  missingSince: Instant | undefined;
  lastRepair: Repaired | undefined;
  /** lbd has asked the kernel for the last repair and has no answer yet. */
  isRepairing: boolean;
};

export type Entry =
  | { readonly status: 'waiting'; readonly why: 'no-interface' | 'foreign'; readonly reason: string }
  | { readonly status: 'probing'; readonly target: Target; readonly attempts: number }
  | { readonly status: 'adding'; readonly target: Target; readonly attempts: number }
  | Held
  | {
      readonly status: 'conflict';
      readonly target: Target;
      readonly mac: Mac;
      /** When lbd probes for it again. */
      readonly retryAt: Instant;
    }
  | {
      readonly status: 'failed';
      readonly reason: string;
      readonly attempts: number;
      readonly retryAt: Instant;
    };

export type WireVerdict =
  | { readonly kind: 'usable' }
  | { readonly kind: 'unknown' }
  | { readonly kind: 'blocked'; readonly reason: string };
