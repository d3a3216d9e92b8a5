import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { verdictMs } from '../failure-detector/watch-timing.ts';
import type { Doubt } from '../failure-detector/watch-types.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberName, SegmentKey } from '../types.ts';

/**
 * Decides when this host may acquire unserved VIPs. It waits, on each segment separately, while its view may be incomplete:
 * - After startup, and on a new segment, for the other hosts' first packets.
 * - After an isolation, for other isolated hosts. Otherwise a switch that starts port by port would give all VIPs to its first port.
 * - After a stall, until a peer has confirmed this host's claims.
 */

/** The longest wait after an isolation for members that were alive before it. */
const RETURN_SETTLE_LIMIT_MS = 10_000;
const SEGMENTS_REMEMBERED = 64;

/** The state of a segment that is in hold-down or whose claims are unconfirmed. */
type SegmentHoldDown = {
  /** When this host may acquire other hosts' VIPs. */
  openAt: Instant;
  /** The latest time to which `openAt` may be postponed. */
  limit: Instant;
  isOpen: boolean;
  /** The segment is new to this process, which waits for the other hosts there. */
  isCold: boolean;
  doubt: Doubt | undefined;
  doubtedAt: Instant;
  /** Members that were alive when this host became isolated, and have not returned yet. */
  readonly awaited: Set<MemberName>;
};

export class HoldDown {
  readonly #settings: ElectionSettings;
  readonly #coldUntil: Instant;
  #isSettled = false;
  /** The segments that this process has seen. Once the set is full, every segment counts as seen. */
  readonly #had: Set<SegmentKey>;
  /** A segment without an entry is open and confirmed. */
  readonly #segments = new Map<SegmentKey, SegmentHoldDown>();

  /** `segments`: those that the host has at startup. */
  constructor(settings: ElectionSettings, segments: Iterable<SegmentKey>, startedAt: Instant) {
    this.#settings = settings;
    this.#had = new Set(segments);
    this.#coldUntil = after(startedAt, settings.settleMs);
  }

  /** Whether the startup hold-down is over, so this host may add its own VIPs that the kernel lacks. */
  get isSettled(): boolean {
    return this.#isSettled;
  }

  /** Whether the startup hold-down is over on at least one of these segments. */
  isSettledOn(keys: readonly SegmentKey[]): boolean {
    return this.#isSettled && keys.some((key) => this.#segments.get(key)?.isCold !== true);
  }

  /** Starts the hold-down if the segment is new to this process. */
  begun(key: SegmentKey, now: Instant): void {
    if (this.#had.has(key) || this.#had.size >= SEGMENTS_REMEMBERED) return;
    this.#had.add(key);
    const segment = this.#segment(key);
    segment.openAt = segment.limit = Math.max(
      this.#coldUntil,
      after(now, this.#settings.settleMs),
    ) as Instant;
    segment.isOpen = false;
    segment.isCold = true;
  }

  /** Whether this host's claims are confirmed on at least one of these segments. */
  isConfirmed(keys: readonly SegmentKey[]): boolean {
    return keys.some((key) => this.#segments.get(key)?.doubt === undefined);
  }

  /** Since when this host has waited for a peer to confirm its claims on all these segments; NEVER if it is not waiting. */
  unconfirmedSince(keys: readonly SegmentKey[]): Instant {
    const since = keys
      .map((key) => this.#segments.get(key))
      .map((one) => (one?.doubt === 'paused' ? one.doubtedAt : NEVER));
    return keys.length === 0 ? NEVER : (Math.max(...since) as Instant);
  }

  /**
   * Whether this host may acquire unowned VIPs on one of these segments. `sawOwnerFail` skips the startup hold-down, which only waits
   * for owners that may still appear.
   */
  mayTake(keys: readonly SegmentKey[], isOutlived = false): boolean {
    return (this.#isSettled || isOutlived) && keys.some((key) => isFree(this.#segments.get(key)));
  }

  /** When the hold-down ends on the first of these segments. Rank delays count from this time. */
  openAt(keys: readonly SegmentKey[]): Instant {
    let first: Instant = NEVER;
    for (const key of keys) first = earliest(first, this.#segments.get(key)?.openAt ?? this.#coldUntil);
    return keys.length === 0 ? this.#coldUntil : first;
  }

  /** Why this host may not acquire VIPs on these segments; undefined if it may. */
  reason(keys: readonly SegmentKey[]): 'cold-start' | 'returning' | Doubt | undefined {
    if (!this.#isSettled) return 'cold-start';
    if (keys.length === 0 || this.mayTake(keys)) return undefined;
    if (!this.isSettledOn(keys)) return 'cold-start';
    const doubts = keys.map((key) => this.#segments.get(key)?.doubt);
    return doubts.includes(undefined) ? 'returning' : doubts[0];
  }

  /** Sets the segments on which this host's view is stale. Returns whether the set changed, and whether a segment recovered. */
  setDoubts(
    doubts: ReadonlyMap<SegmentKey, Doubt>,
    now: Instant,
  ): { readonly isNews: boolean; readonly isEnd: boolean } {
    let isNews = false;
    let isEnd = false;
    for (const [key, doubt] of doubts) {
      const segment = this.#segment(key);
      if (segment.doubt === undefined) {
        segment.doubtedAt = now;
        isNews = true;
      }
      segment.doubt = doubt;
    }
    for (const [key, segment] of this.#segments) {
      if (segment.doubt === undefined || doubts.has(key)) continue;
      segment.doubt = undefined;
      isNews = true;
      isEnd = true;
      // After this long without a reply, this host may consider live members dead, so wait for them as after an isolation.
      if (now - segment.doubtedAt >= this.#settings.suspicionMinMs && this.#isSettled)
        this.returned(key, () => false, Number.POSITIVE_INFINITY, now);
      this.#forgetIfCalm(key, segment);
    }
    return { isNews, isEnd };
  }

  /** This host receives nothing on the segment. `liveMembers`: those that were alive until now. */
  isolated(key: SegmentKey, living: Iterable<MemberName>, now: Instant): void {
    if (this.#segments.size >= SEGMENTS_REMEMBERED && !this.#segments.has(key)) return;
    const segment = this.#segment(key);
    // End the hold-down: `reconnected()` starts a new one.
    segment.isOpen = true;
    segment.isCold = false;
    segment.doubt = undefined;
    for (const name of living) segment.awaited.add(name);
    if (now >= segment.openAt) this.#forgetIfCalm(key, segment);
  }

  /** This host receives packets on the segment again, after `afterMs`. A running hold-down is never shortened. */
  returned(key: SegmentKey, isAway: (name: MemberName) => boolean, afterMs: number, now: Instant): void {
    const segment = this.#segment(key);
    const { returnSettleMs } = this.#settings;
    for (const name of segment.awaited) if (!isAway(name)) segment.awaited.delete(name);
    // In so short an outage no host is declared failed, and no switch restarts. So wait only as long as the outage lasted.
    const isMoment = afterMs < Math.min(verdictMs(this.#settings), returnSettleMs);
    const openAt = after(now, isMoment ? afterMs : returnSettleMs);
    segment.openAt = Math.max(segment.openAt, openAt) as Instant;
    const limit = isMoment ? openAt : after(now, RETURN_SETTLE_LIMIT_MS);
    segment.limit = Math.max(segment.openAt, segment.limit, limit) as Instant;
    segment.isOpen = false;
    segment.isCold = false;
  }

  /** Extends the hold-down on the segments for which `isIn` holds, so that a returning member can restore its own VIPs. */
  memberBack(name: MemberName, isIn: (key: SegmentKey) => boolean, now: Instant): void {
    for (const [key, segment] of this.#segments) {
      if (!isIn(key)) continue;
      segment.awaited.delete(name);
      if (segment.isOpen || !this.#isSettled) continue;
      const put = earliest(segment.limit, after(now, this.#settings.returnSettleMs));
      if (put > segment.openAt) segment.openAt = put;
    }
  }

  /** Returns which hold-down has just ended. After `cold-start`, reconcile all VIPs; after `return`, the unowned ones. */
  advance(now: Instant): 'cold-start' | 'return' | undefined {
    let opens = false;
    let begins = false;
    for (const [key, segment] of this.#segments) {
      if (segment.isOpen || now < opensAt(segment)) continue;
      begins ||= segment.isCold;
      segment.isOpen = true;
      segment.isCold = false;
      segment.awaited.clear();
      opens = true;
      this.#forgetIfCalm(key, segment);
    }
    if (!this.#isSettled && now >= this.#coldUntil) {
      this.#isSettled = true;
      begins = true;
    }
    if (begins) return 'cold-start';
    return opens ? 'return' : undefined;
  }

  deadline(): Instant {
    let first = this.#isSettled ? NEVER : this.#coldUntil;
    for (const segment of this.#segments.values())
      if (!segment.isOpen) first = earliest(first, opensAt(segment));
    return first;
  }

  #segment(key: SegmentKey): SegmentHoldDown {
    const known = this.#segments.get(key);
    if (known !== undefined) return known;
    const at = this.#coldUntil;
    const awaited = new Set<MemberName>();
    const segment = {
      openAt: at,
      limit: at,
      isOpen: true,
      isCold: false,
      doubt: undefined,
      doubtedAt: at,
      awaited,
    };
    this.#segments.set(key, segment);
    return segment;
  }

  #forgetIfCalm(key: SegmentKey, { isOpen, doubt, awaited }: SegmentHoldDown): void {
    if (isOpen && doubt === undefined && awaited.size === 0) this.#segments.delete(key);
  }
}

function isFree(segment: SegmentHoldDown | undefined): boolean {
  return segment === undefined || (segment.isOpen && segment.doubt === undefined);
}

function opensAt({ awaited, limit, openAt }: SegmentHoldDown): Instant {
  return awaited.size > 0 ? limit : openAt;
}
