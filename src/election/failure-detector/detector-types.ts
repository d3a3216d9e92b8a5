import type { Random } from '../../lib/prng.ts';
import type { Instant } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberFailure, MemberName, PulseKey, SegmentKey } from '../types.ts';

/** 32-bit hashes of sets of VIP claims, each computed in O(1). Heartbeats carry them, so that neighbours notice disagreements. */
export type ClaimDigests = {
  /** The hash of this host's own VIP claims. */
  readonly own: () => number;
  /** The hash of all VIP claims known here. */
  readonly table: () => number;
  /** The hash of the VIP claims of `member`, as known here. */
  readonly of: (member: MemberName) => number;
};

export type DetectorOptions = {
  readonly name: MemberName;
  readonly settings: ElectionSettings;
  readonly random: Random;
  /** The failure detector appends its I/O requests here, and the caller removes and performs them. */
  readonly out: Effect[];
  readonly digests: ClaimDigests;
  /** How long this host's VIPs stay in the kernel if lbd stops now; undefined if they are permanent. */
  readonly lifetimeLeftMs: (now: Instant) => number | undefined;
  /** The address lifetime (`valid_lft`) with which this host adds its VIPs, as gossiped; 0 is permanent. */
  readonly lifetimeMs: () => number;
  readonly incarnation: () => number;
  /** Whether any VIP is failing over to this host and has not been added yet. */
  readonly hasPendingFailover: () => boolean;
  /** The key that signs this process's pulse (liveness) packets; undefined if it sends only heartbeats. */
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
 * to hold its VIPs still renews them. It also acquires the VIPs of members that are known to be down.
 */
export type SegmentState = 'trusted' | StaleReason | 'isolated';
/** Why this host may have missed VIP claims in a subnet. `unheard`: it has seen no peer yet. `paused`: it stalled or was isolated. */
export type StaleReason = 'unheard' | 'paused';

/** What the failure detector reports to the election, in order. */
export type DetectorEvent =
  /** This host has declared a neighbour failed. The neighbour's VIPs in this subnet may fail over, until a `revived` event. */
  | {
      readonly kind: 'verdict';
      readonly name: MemberName;
      readonly incarnation: number;
      readonly segment: SegmentKey;
      readonly failure: MemberFailure;
    }
  /** A neighbour that was declared failed sends packets again, and still has its VIPs. */
  | {
      readonly kind: 'revived';
      readonly name: MemberName;
      readonly incarnation: number;
      readonly segment: SegmentKey;
    }
  /** Packets arrive from a neighbour that SWIM suspects, so it is alive. Emitted at most once per ALIVE_REPORT_MS. */
  | { readonly kind: 'vouched'; readonly name: MemberName; readonly segment: SegmentKey }
  /** This host receives nothing in the subnet. Unless it is configured to hold its VIPs, it releases them at once. */
  | { readonly kind: 'isolated'; readonly segment: SegmentKey }
  /** The wait for a first peer in the subnet is over: a packet has arrived, or there turned out to be no peer. */
  | { readonly kind: 'found'; readonly segment: SegmentKey }
  /** This host's isolation has ended: packets arrive again after `afterMs` of silence. An `unconfirmed` event follows. */
  | { readonly kind: 'returned'; readonly segment: SegmentKey; readonly afterMs: number }
  /** This host stops renewing its VIPs, which may have failed over. `forMs` is the length of its stall; 0 after an isolation. */
  | { readonly kind: 'unconfirmed'; readonly segment: SegmentKey; readonly forMs: number }
  /** A peer agrees on which VIPs this host owns, or no peer is left that could disagree. */
  | { readonly kind: 'confirmed'; readonly segment: SegmentKey };

/** What the native addon reports about one neighbour's pulse (liveness) packets. */
export type PulseUpdate = {
  readonly name: MemberName;
  readonly segment: SegmentKey;
  /** When the neighbour's last pulse packet arrived; undefined if none has come from its current process and address. */
  readonly at: Instant | undefined;
  /** The longest gap between two of the neighbour's pulse (liveness) packets. */
  readonly gapMs: number;
  /** No pulse (liveness) packet has arrived from the neighbour for `directProbeAfterMs`. */
  readonly isLost: boolean;
};

/** When this host last saw a member, directly or by a ping through another member. */
export type SignOfLife = {
  readonly segment: SegmentKey;
  readonly lastSeenAt: Instant;
  /** When the member's VIPs expire in its kernel. Known only for neighbours, from their heartbeats. */
  readonly lifetimeEndsAt: Instant | undefined;
};

/** How a neighbour's TCP connection closed: by the peer, refused or reset, or timed out. */
export type CloseReason = 'fin' | 'rst' | 'timeout';

/** A neighbour (a member that this host monitors by heartbeats), as `lbctl members` shows it. */
export type PeerView = {
  readonly name: MemberName;
  readonly segment: SegmentKey;
  /** Smoothed round-trip time of the heartbeats that request an immediate reply; undefined before the first reply. */
  readonly rttMs: number | undefined;
  readonly lastSeenAt: Instant;
  /** Whether the member has sent a heartbeat since it became a neighbour. Until then, it cannot be declared failed. */
  readonly armed: boolean;
  readonly connected: boolean;
  /** Whether the neighbour's UDP packets are lost while its TCP packets arrive. */
  readonly udpLost: boolean;
  /** Whether the neighbour has announced a restart or stop since its last heartbeat. */
  readonly isExcused: boolean;
  readonly failure: MemberFailure | undefined;
};
