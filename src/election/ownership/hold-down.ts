import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { verdictMs } from '../failure-detector/watch-timing.ts';
import type { Doubt } from '../failure-detector/watch-types.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberName, SegmentKey } from '../types.ts';

/**
 * Decides when this host may take addresses that nobody serves. It waits while it may know too little:
 * - After a start, it waits for the other hosts to be heard. So it does on a segment that it has for the first time, as
 *   when its NIC gets an address long after lbd was started.
 * - After an isolation, it waits for others that may have been isolated as well. Otherwise a switch that comes up port
 *   by port would give everything to its first port.
 * - After a pause, it waits until a peer has confirmed its claims.
 * Each segment waits by itself, so that trouble on one does not leave the addresses of another unserved.
 */

/** After an isolation this host waits for members that were alive before it, but no longer than this. */
const RETURN_SETTLE_LIMIT_MS = 10_000;
/** Limit of segments for which this host keeps state. */
const SEGMENTS_REMEMBERED = 64;

/** State of a segment on which this host waits or is in doubt. */
type SegmentHoldDown = {
  /** From then on this host may take addresses of others. */
  openAt: Instant;
  /** The latest instant to which `openAt` may be put off. */
  limit: Instant;
  isOpen: boolean;
  /** The host has this segment for the first time, and waits for the other hosts there. */
  isCold: boolean;
  doubt: Doubt | undefined;
  doubtedAt: Instant;
  /** Members that were alive when this host became isolated; after its return, those that are still away. */
  readonly awaited: Set<MemberName>;
};

export class HoldDown {
  readonly #settings: ElectionSettings;
  readonly #coldUntil: Instant;
  #isSettled = false;
  /** Segments that this process has had. After SEGMENTS_REMEMBERED of them, every other segment counts as had. */
  readonly #had: Set<SegmentKey>;
  /** Without an entry: open, and not in doubt. */
  readonly #segments = new Map<SegmentKey, SegmentHoldDown>();

  /** `segments` are those that the host starts with. */
  constructor(settings: ElectionSettings, segments: Iterable<SegmentKey>, startedAt: Instant) {
    this.#settings = settings;
    this.#had = new Set(segments);
    this.#coldUntil = after(startedAt, settings.settleMs);
  }

  /** Whether the cold start is over: this host may now add addresses of its own that the kernel lacks. */
  get isSettled(): boolean {
    return this.#isSettled;
  }

  /** The same on one of these segments. */
  isSettledOn(keys: readonly SegmentKey[]): boolean {
    return this.#isSettled && keys.some((key) => this.#segments.get(key)?.isCold !== true);
  }

  /** The host got a segment. */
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

  /** Whether at least one of these segments is not in doubt. */
  isConfirmed(keys: readonly SegmentKey[]): boolean {
    return keys.some((key) => this.#segments.get(key)?.doubt === undefined);
  }

  /** Since when no peer confirms this host's claims on any of these segments; NEVER if it does not wait for that. */
  unconfirmedSince(keys: readonly SegmentKey[]): Instant {
    const since = keys
      .map((key) => this.#segments.get(key))
      .map((one) => (one?.doubt === 'paused' ? one.doubtedAt : NEVER));
    return keys.length === 0 ? NEVER : (Math.max(...since) as Instant);
  }

  /**
   * Whether this host may take addresses without an owner on one of these segments. The cold start waits for owners that
   * may still appear. `isOutlived`: this host has heard the owner, which is gone since, so it need not wait.
   */
  mayTake(keys: readonly SegmentKey[], isOutlived = false): boolean {
    return (this.#isSettled || isOutlived) && keys.some((key) => isFree(this.#segments.get(key)));
  }

  /** When the first host could act on these segments: lower ranks count their wait from then. */
  openAt(keys: readonly SegmentKey[]): Instant {
    let first: Instant = NEVER;
    for (const key of keys) first = earliest(first, this.#segments.get(key)?.openAt ?? this.#coldUntil);
    return keys.length === 0 ? this.#coldUntil : first;
  }

  /** Why this host takes nothing there now; undefined when it may. */
  reason(keys: readonly SegmentKey[]): 'cold-start' | 'returning' | Doubt | undefined {
    if (!this.#isSettled) return 'cold-start';
    if (keys.length === 0 || this.mayTake(keys)) return undefined;
    if (!this.isSettledOn(keys)) return 'cold-start';
    const doubts = keys.map((key) => this.#segments.get(key)?.doubt);
    return doubts.includes(undefined) ? 'returning' : doubts[0];
  }

  /** Sets which segments are in doubt. Returns whether that changed, and whether a doubt ended. */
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
      // After so long without an answer, this host may believe living members dead: wait for them as after an isolation.
      if (now - segment.doubtedAt >= this.#settings.suspicionMinMs && this.#isSettled)
        this.returned(key, () => false, Number.POSITIVE_INFINITY, now);
      this.#forgetIfCalm(key, segment);
    }
    return { isNews, isEnd };
  }

  /** This host hears nobody there any more. `living` are the members that were alive until now. */
  isolated(key: SegmentKey, living: Iterable<MemberName>, now: Instant): void {
    if (this.#segments.size >= SEGMENTS_REMEMBERED && !this.#segments.has(key)) return;
    const segment = this.#segment(key);
    // End the wait: `returned()` starts a new one.
    segment.isOpen = true;
    segment.isCold = false;
    segment.doubt = undefined;
    for (const name of living) segment.awaited.add(name);
    if (now >= segment.openAt) this.#forgetIfCalm(key, segment);
  }

  /** This host hears somebody there again, after `afterMs`. A wait that was not over goes on. */
  returned(key: SegmentKey, isAway: (name: MemberName) => boolean, afterMs: number, now: Instant): void {
    const segment = this.#segment(key);
    const { returnSettleMs } = this.#settings;
    for (const name of segment.awaited) if (!isAway(name)) segment.awaited.delete(name);
    // After so short a silence, others have neither judged nor replaced anybody, and no switch restarts that fast. So
    // wait only as long as the silence lasted.
    const isMoment = afterMs < Math.min(verdictMs(this.#settings), returnSettleMs);
    const openAt = after(now, isMoment ? afterMs : returnSettleMs);
    segment.openAt = Math.max(segment.openAt, openAt) as Instant;
    const limit = isMoment ? openAt : after(now, RETURN_SETTLE_LIMIT_MS);
    segment.limit = Math.max(segment.openAt, segment.limit, limit) as Instant;
    segment.isOpen = false;
    segment.isCold = false;
  }

  /** Another member is back in the segments for which `isIn` holds. It needs a moment to take back its own addresses. */
  memberBack(name: MemberName, isIn: (key: SegmentKey) => boolean, now: Instant): void {
    for (const [key, segment] of this.#segments) {
      if (!isIn(key)) continue;
      segment.awaited.delete(name);
      if (segment.isOpen || !this.#isSettled) continue;
      const put = earliest(segment.limit, after(now, this.#settings.returnSettleMs));
      if (put > segment.openAt) segment.openAt = put;
    }
  }

  /** Returns which wait has just ended. `cold-start`: check all addresses again. `return`: check those without an owner. */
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
