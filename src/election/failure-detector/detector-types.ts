import type { Random } from '../../lib/prng.ts';
import type { Instant } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberFailure, MemberName, PulseKey, SegmentKey } from '../types.ts';

/** The options, events and views of the failure detector. */

/** 32-bit digests of claims, each computed in O(1). */
export type Digests = {
  /** The digest of this host's own claims. */
  readonly own: () => number;
  /** The digest of all claims known here. */
  readonly table: () => number;
  /** The digest of the claims of `member`, as known here. */
  readonly of: (member: MemberName) => number;
};

export type DetectorOptions = {
  readonly name: MemberName;
  readonly settings: ElectionSettings;
  readonly random: Random;
  /** The failure detector appends its effects here, and the caller drains them. */
  readonly out: Effect[];
  readonly digests: Digests;
  /** How long this host's VIPs stay in the kernel if lbd stops now; undefined if they are permanent. */
  readonly lifetimeLeftMs: (now: Instant) => number | undefined;
  /** Kernel lifetime of this host's VIPs, as gossiped in its metadata; 0 is permanent. */
  readonly lifetimeMs: () => number;
  readonly incarnation: () => number;
  /** Whether a failover to this host is pending. */
  readonly hasPendingFailover: () => boolean;
  /** Signs this process's pulse packets; undefined if it sends only heartbeats. */
  readonly pulseKey?: PulseKey | undefined;
};

/**
 * How far this host trusts its view of a segment, and what it may do with VIPs there.
 *
 *   state      this host                                    renews  acquires  next
 *   trusted    receives from peers, or is alone             yes     yes
 *   unheard    expects peers, but has seen none yet         no      no        any packet: paused; timeout: isolated
 *   paused     stalled or was isolated; VIPs may have moved no      no        a peer confirms its claims: trusted
 *   isolated   no longer receives anything                  no (1)  no (1)    any packet: paused
 *
 * A host that turns out to be alone becomes `trusted`. `ownership/hold-down.ts` may delay acquiring further. (1) A host that is set
 * to hold its VIPs renews them, and acquires those that no unreachable member can still have.
 */
export type SegmentState = 'trusted' | StaleReason | 'isolated';
/** Why this host's view of a segment may be stale: it has seen no peer there yet, or it stalled or was isolated. */
export type StaleReason = 'unheard' | 'paused';

/** What the failure detector reports to the election, in order. */
export type DetectorEvent =
  /** A failure report: a neighbour no longer serves its VIPs on the segment. Valid until `revived`. */
  | {
      readonly kind: 'verdict';
      readonly name: MemberName;
      readonly incarnation: number;
      readonly segment: SegmentKey;
      readonly failure: MemberFailure;
    }
  /** A failed neighbour's packets arrive again, and it has not released its VIPs. */
  | {
      readonly kind: 'revived';
      readonly name: MemberName;
      readonly incarnation: number;
      readonly segment: SegmentKey;
    }
  /** Packets arrive from a neighbour that SWIM suspects. At most once per VOUCH_INTERVAL_MS. */
  | { readonly kind: 'vouched'; readonly name: MemberName; readonly segment: SegmentKey }
  /** This host receives nothing on the segment. Unless it is set to hold its VIPs, it releases them at once. */
  | { readonly kind: 'isolated'; readonly segment: SegmentKey }
  /** The first expected peer was seen on the segment, or there turned out to be none. */
  | { readonly kind: 'found'; readonly segment: SegmentKey }
  /** Packets arrive again after `afterMs` of silence. An `unconfirmed` event follows. */
  | { readonly kind: 'returned'; readonly segment: SegmentKey; readonly afterMs: number }
  /** This host stalled for `forMs`, or was isolated (0). Its VIPs may have failed over, so it renews none until `confirmed`. */
  | { readonly kind: 'unconfirmed'; readonly segment: SegmentKey; readonly forMs: number }
  /** A peer agrees on this host's claims, or no peer is left that could disagree. */
  | { readonly kind: 'confirmed'; readonly segment: SegmentKey };

/** The native pulse code's update on one neighbour. */
export type PulseUpdate = {
  readonly name: MemberName;
  readonly segment: SegmentKey;
  /** When the last pulse packet arrived; undefined if none has from this process and address. */
  readonly at: Instant | undefined;
  /** The longest gap between two pulse packets. */
  readonly gapMs: number;
  /** No pulse packet has arrived for `directProbeAfterMs`. */
  readonly isLost: boolean;
};

/** When a member was last seen, directly or through a relay. */
export type SignOfLife = {
  readonly segment: SegmentKey;
  readonly lastSeenAt: Instant;
  /** When the member's VIPs expire, from its heartbeats; undefined unless it is a neighbour. */
  readonly lifetimeEndsAt: Instant | undefined;
};

/** How a neighbour's TCP connection closed: by the peer, refused or reset, or timed out. */
export type CloseReason = 'fin' | 'rst' | 'timeout';

/** One neighbour for `lbctl members`. */
export type PeerView = {
  readonly name: MemberName;
  readonly segment: SegmentKey;
  /** Smoothed round-trip time of urgent heartbeats; undefined before the first reply. */
  readonly rttMs: number | undefined;
  readonly lastSeenAt: Instant;
  /** Whether the neighbour has sent a heartbeat since it became a neighbour. */
  readonly armed: boolean;
  readonly connected: boolean;
  /** Whether only the neighbour's TCP packets arrive. */
  readonly udpLost: boolean;
  /** Whether the neighbour has announced a restart or stop since its last heartbeat. */
  readonly isExcused: boolean;
  readonly failure: MemberFailure | undefined;
};
