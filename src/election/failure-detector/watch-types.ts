import type { Random } from '../../lib/prng.ts';
import type { Instant } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberName, PulseKey, SegmentKey, Silence } from '../types.ts';

/** What the watch needs of the parts around it. Types only. */

/** 32-bit digests of claims, each O(1). */
export type Digests = {
  /** The digest of this host's own claims. */
  readonly own: () => number;
  /** The digest of all claims known here. */
  readonly table: () => number;
  /** The digest of the claims of `member`, as known here. */
  readonly of: (member: MemberName) => number;
};

export type WatchOptions = {
  readonly name: MemberName;
  readonly settings: ElectionSettings;
  readonly random: Random;
  /** The watch pushes effects to it; the caller empties it. */
  readonly out: Effect[];
  readonly digests: Digests;
  /** How long this host's addresses stay in its kernel if lbd stops now, in ms; undefined when they are permanent. */
  readonly lifetimeLeftMs: (now: Instant) => number | undefined;
  /** Kernel lifetime of this host's addresses, as its metadata says; 0 is permanent. */
  readonly lifetimeMs: () => number;
  readonly incarnation: () => number;
  /** Whether this host has a take-over pending. */
  readonly isTakingOver: () => boolean;
  /** The key of this process's pulse; undefined when it has no pulse and relies on heartbeats. */
  readonly pulseKey?: PulseKey | undefined;
};

/**
 * How far this host may trust what it hears on a segment, and what it may do with the addresses there.
 *
 *   state      this host                                        renews  takes  next
 *   trusted    hears others, or nobody else is there            yes     yes
 *   unheard    has heard nobody yet where others should be      no      no     hears anybody: paused; in vain: isolated
 *   paused     was paused or cut off: others may have taken     no      no     a peer confirms its claims: trusted
 *              its addresses
 *   isolated   hears nobody any more                            no (1)  no (1) hears anybody: paused
 *
 * When it turns out that no other member is on the segment, the next state is `trusted`.
 * (1) A host that holds its addresses while isolated renews them, and takes those that no silent member can still have.
 *
 * `ownership/hold-down.ts` may have it wait longer before it takes addresses of others.
 */
export type SegmentState = 'trusted' | Doubt | 'isolated';
/** Why this host may know too little of a segment. */
export type Doubt = 'unheard' | 'paused';

/** What the watch found out, in the order in which it happened. */
export type WatchEvent =
  /** This host judges that a neighbour no longer serves its addresses on that segment. Stands until `revived`. */
  | {
      readonly kind: 'verdict';
      readonly name: MemberName;
      readonly incarnation: number;
      readonly segment: SegmentKey;
      readonly silence: Silence;
    }
  /** This host hears a judged neighbour on that segment again, and the neighbour has not released its addresses. */
  | {
      readonly kind: 'revived';
      readonly name: MemberName;
      readonly incarnation: number;
      readonly segment: SegmentKey;
    }
  /** This host hears a neighbour that SWIM suspects; at most once per VOUCH_PAUSE_MS. */
  | { readonly kind: 'vouched'; readonly name: MemberName; readonly segment: SegmentKey }
  /** This host hears nobody on that segment. Unless it is set to hold, it releases its addresses there at once. */
  | { readonly kind: 'isolated'; readonly segment: SegmentKey }
  /** This host has heard somebody for the first time where it expected others, or learned that nobody is there. */
  | { readonly kind: 'found'; readonly segment: SegmentKey }
  /** Somebody is heard again after `afterMs` of silence; `unconfirmed` follows. */
  | { readonly kind: 'returned'; readonly segment: SegmentKey; readonly afterMs: number }
  /**
   * This host was paused for `forMs`, or was cut off (0). Others may have taken its addresses, so it
   * renews none until `confirmed`.
   */
  | { readonly kind: 'unconfirmed'; readonly segment: SegmentKey; readonly forMs: number }
  /** A peer knows the same claims of this host as this host does, or no peer is left that could know others. */
  | { readonly kind: 'confirmed'; readonly segment: SegmentKey };

/** What was heard of a neighbour's pulse since the last report. */
export type PulseHeard = {
  readonly name: MemberName;
  readonly segment: SegmentKey;
  /** When it was last heard; undefined when this process of the neighbour was never heard at this address. */
  readonly at: Instant | undefined;
  /** The longest gap between two beats. */
  readonly gapMs: number;
  /** No beat has come for `WatchTiming.nudgeAfterMs`. */
  readonly isLost: boolean;
};

/** When a member was last heard, by this host or by another member that this host had asked to reach it. */
export type SignOfLife = {
  readonly segment: SegmentKey;
  readonly lastHeardAt: Instant;
  /** As its heartbeats say; undefined unless it is a neighbour. */
  readonly lifetimeEndsAt: Instant | undefined;
};

/** How a watch connection ended: closed by the peer, refused or reset, or no answer. */
export type WatchEnd = 'fin' | 'rst' | 'timeout';

/** One neighbour for `lbctl members`. */
export type PeerView = {
  readonly name: MemberName;
  readonly segment: SegmentKey;
  /** Smoothed round trip of urgent heartbeats; undefined until one was answered. */
  readonly rttMs: number | undefined;
  readonly lastHeardAt: Instant;
  /** Whether it has sent a heartbeat since it became a neighbour. */
  readonly armed: boolean;
  readonly connected: boolean;
  /** Whether it is heard over its watch connection only. */
  readonly udpLost: boolean;
  /** Whether it has sent a farewell since its last heartbeat. */
  readonly isExcused: boolean;
  readonly silence: Silence | undefined;
};
