import { Alarms } from '../../lib/alarms.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex, WireEvidence } from '../types.ts';
import { FramePace } from '../wire/frame-rate-limit.ts';

/**
 * Checks whether another machine uses an address, and caches the result. A probe series is three ARP probes (sender 0.0.0.0) or
 * neighbour solicitations, then a wait for replies. RFC 5227 2.1.1 takes 5 to 7 s for this, which is too long for a Service.
 *
 *   (none) ──request()──► probing ──3 probes, no reply──► presumed free ──still no reply──► silent, for RESULT_VALID_MS
 *                            └──────────────a reply───────────┴──► answered; probed again after CONFLICT_RETRY_MS
 *
 * - The next free addresses are probed ahead of time (`SLOW_TIMING`, 150 ms). An address that a Service requests is probed while the
 *   Service waits (`FAST_TIMING`, 40 ms), unless another machine claimed it recently.
 * - An address that is presumed free may be written to a Service's status, but not added. The rest of the wait overlaps the write.
 * - A cached result misses a machine that appeared since. So when a Service gets the address, lbd sends one confirmation probe,
 *   without waiting for it (`confirm()`).
 * - lbd releases the VIP if a machine answers the confirmation probe, or replies within `LATE_REPLY_MS` after the VIP was added.
 *   Later replies are reported as a conflict.
 * - Three probes for each of several new Services would exceed a switch port's ARP rate limit. For an address with no known user, lbd
 *   then skips the second and third probe, waits just as long, and sends a confirmation probe a second later.
 * - A member that answers for a deleted Service's VIP has not seen the deletion yet. lbd probes again with exponential backoff,
 *   starting at `RELEASE_FIRST_RETRY_MS`.
 */

export const PROBE_COUNT = 3;

/** The timing of a probe series: the interval between probes, and the waits after the last one. */
export type Pace = {
  readonly intervalMs: number;
  /** The address is presumed free this long after the last probe. */
  readonly presumeMs: number;
  /** The address is confirmed free this long after the last probe. */
  readonly listenMs: number;
};

export function evenPace(intervalMs: number): Pace {
  return { intervalMs, presumeMs: intervalMs, listenMs: intervalMs };
}

/** For probes that no Service is waiting for, or that may get a slow reply. */
export const AHEAD = evenPace(50);
/** For an address that a Service is waiting for. Takes about as long as a failover's probes (`failover-probe-group.ts`). */
export const WAITED_FOR: Pace = { intervalMs: 8, presumeMs: 8, listenMs: 24 };
/** How long a "no reply" result is cached. lbd also receives new owners' announcements, so this only limits the effect of missed ones. */
export const EVIDENCE_FRESH_MS = 60_000;
/** lbd probes again this long before a cached result expires, so that candidate addresses always have a valid one. */
const REFRESH_BEFORE_MS = 20_000;
/** lbd releases a new VIP if another machine replies for it within this time after it was added. */
export const LATE_ANSWER_MS = 150;
/** If a probe series ends this much later than scheduled, the process was stalled and may have missed a reply, so lbd probes again. */
export const CHECKED_LATE_MS = 200;
export const CONFLICT_RETRY_MS = 60_000;
/** The time within which a member is expected to remove a deleted Service's VIP. */
export const RELEASE_MS = 1_000;
/** A "no reply" result that is newer than this needs no confirmation probe. */
const CONFIRM_AFTER_MS = 100;
/** How long lbd accepts a reply to a confirmation probe. */
const CONFIRMING_MS = 1_000;
/** If probes were skipped, a confirmation probe follows after this delay (PROBE_MIN of RFC 5227). */
const AFTER_SKIPPED_MS = 1_000;
/** The maximum number of queued confirmation probes. Further addresses are not confirmed. */
const CONFIRMATIONS_LIMIT = 64;
/** The time within which a machine usually answers a confirmation probe. */
export const ANSWER_MS = 5;
const RELEASE_FIRST_RETRY_MS = 20;
/** Above this many cached results, lbd evicts the oldest, which only costs another probe series. */
export const EVIDENCE_LIMIT = 16_384;

const FRAMES_PER_S = 5_000;
const BURST_FRAMES = 256;

/** Creates the token bucket that all of a host's probes share. */
export function probeBudget(): TokenBucket {
  return new TokenBucket(FRAMES_PER_S, BURST_FRAMES);
}

/** A probe result is valid only for the NIC that the probes were sent on. */
type Known = WireEvidence & { readonly ifIndex: IfIndex };

/** Which probes of a series bypass the switch port's rate limit. At the limit, `first` skips the other two, and `none` delays all three. */
export type Urgency = 'all' | 'first' | 'none';

type Question = {
  readonly ifIndex: IfIndex;
  pace: Pace;
  /** The number of probes sent or skipped so far. */
  sent: number;
  urgency: Urgency;
  /** True once at least one probe has actually been sent. */
  hasProbed: boolean;
  hasSkipped: boolean;
  isPresumedFree: boolean;
};

/** `to` is the destination MAC of a unicast probe; undefined for a broadcast. */
export type ProbeFrame = { readonly ifIndex: IfIndex; readonly ip: Ip; readonly to?: Mac };

export type ProbeRound = {
  readonly frames: readonly ProbeFrame[];
  /** Addresses that have just become presumed free, and had no cached "no reply" result. */
  readonly presumed: readonly Ip[];
  /** Addresses whose probe series has just ended without a reply. */
  readonly concluded: readonly Ip[];
};

export class Probing {
  readonly #questions = new Map<Ip, Question>();
  /** When each series sends its next probe. After the last probe, the series moves to `#listenEnds`, which needs no frame budget. */
  readonly #due = new Alarms<Ip>();
  readonly #ends = new Alarms<Ip>();
  readonly #evidence = new Map<Ip, Known>();
  /** Queued confirmation probes. Each is sent at `at` or later, when the rate limit allows. */
  readonly #unconfirmed = new Map<Ip, { readonly ifIndex: IfIndex; readonly at: Instant }>();
  /** When each recent confirmation probe was sent, oldest first. Bounded by `CONFIRMATION_WINDOW_MS` and the rate limit. */
  readonly #confirmed = new Map<Ip, Instant>();
  /** Addresses whose confirmation probe was answered by a machine outside the cluster. */
  readonly #refuted = new Set<Ip>();
  readonly #budget: TokenBucket;
  readonly #pace: FramePace;

  constructor(budget = probeBudget(), pace = new FramePace()) {
    this.#budget = budget;
    this.#pace = pace;
  }

  /** Starts a probe series for `ip`, or speeds up the one in progress. */
  request(ip: Ip, ifIndex: IfIndex, now: Instant, pace = AHEAD, urgency: Urgency = 'all'): void {
    const question = this.#questions.get(ip);
    if (urgency === 'first' && pace === WAITED_FOR && question?.pace !== WAITED_FOR)
      this.#pace.serviceWaits(ifIndex, ip, now);
    if (question?.ifIndex === ifIndex) return this.#hurry(ip, question, { pace, urgency }, now);
    this.#ask(ip, { ifIndex, pace, sent: 0, urgency }, now);
  }

  /** Probes `ip` at background priority, or returns false while any other series runs. One probe is enough to refresh a valid result. */
  requestSpare(ip: Ip, ifIndex: IfIndex, now: Instant): boolean {
    if (this.isBusy) return false;
    const sent = this.evidence(ip, now)?.kind === 'silent' ? PROBE_COUNT - 1 : 0;
    this.#ask(ip, { ifIndex, pace: AHEAD, sent, urgency: 'none' }, now);
    return true;
  }

  /** Queues a confirmation probe for an address that a Service gets based on a cached result, unless that result is very recent. */
  confirm(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    const known = this.#evidence.get(ip);
    if (known?.kind !== 'silent' || now < after(known.at, CONFIRM_AFTER_MS)) return;
    if (this.#confirmed.has(ip) || this.isAsking(ip)) return;
    // During a burst of new Services, the rate limit allows only one probe per second for each address.
    const isReserved = this.#pace.isReserved(ifIndex, ip, now);
    this.#askOnceMore(ip, ifIndex, isReserved ? latest(now, after(known.at, AFTER_SKIPPED_MS)) : now);
  }

  #askOnceMore(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    if (this.#unconfirmed.has(ip) || this.#unconfirmed.size < CONFIRMATIONS_LIMIT)
      this.#unconfirmed.set(ip, { ifIndex, at });
  }

  /** Whether a confirmation probe for `ip` is queued, or was sent recently enough for a reply to count. */
  isConfirming(ip: Ip): boolean {
    return this.#unconfirmed.has(ip) || this.#confirmed.has(ip);
  }

  /** Handles a reply for `ip` from a machine outside the cluster. Returns whether it answers a confirmation probe. */
  refute(ip: Ip): boolean {
    if (this.#confirmed.has(ip)) this.#refuted.add(ip);
    return this.#refuted.has(ip);
  }

  /** Whether a machine outside the cluster has just answered the confirmation probe for `ip`. */
  isRefuted(ip: Ip): boolean {
    return this.#refuted.has(ip);
  }

  /**
   * When a reply to the confirmation probe should have arrived, or `now` if none was sent. Otherwise later than `now`, so that
   * sockets are read first.
   */
  confirmedAt(ip: Ip, now: Instant): Instant {
    const sentAt = this.#confirmed.get(ip);
    return sentAt === undefined ? now : latest(after(now, 1), after(sentAt, ANSWER_MS));
  }

  get isBusy(): boolean {
    return this.#questions.size > 0;
  }

  #ask(ip: Ip, question: Pick<Question, 'ifIndex' | 'pace' | 'sent' | 'urgency'>, now: Instant): void {
    this.#questions.set(ip, { hasProbed: false, hasSkipped: false, isPresumedFree: false, ...question });
    this.#due.set(ip, now);
  }

  /** Speeds up a running probe series, because a caller is now waiting for its result. */
  #hurry(
    ip: Ip,
    question: Question,
    { pace, urgency }: Pick<Question, 'pace' | 'urgency'>,
    now: Instant,
  ): void {
    const isQuicker = pace.intervalMs < question.pace.intervalMs;
    if (question.urgency !== 'none' && !isQuicker) return;
    if (question.urgency !== 'all') question.urgency = urgency;
    if (isQuicker) question.pace = pace;
    const { intervalMs, presumeMs } = question.pace;
    const nextAt = question.sent === 0 ? now : after(now, intervalMs);
    if (this.#due.has(ip) && this.#due.get(ip) > nextAt) this.#due.set(ip, nextAt);
    const endAt = after(now, presumeMs);
    if (this.#ends.has(ip) && this.#ends.get(ip) > endAt) this.#ends.set(ip, endAt);
  }

  /** Records that `ip` is free, when lbd knows this without probing. */
  trust(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#remember(ip, { kind: 'silent', at: now, ifIndex });
  }

  /** Repeats the last probe for `ip`, which the NIC failed to send. */
  unsent(ip: Ip): void {
    const question = this.#questions.get(ip);
    if (question === undefined || question.sent === 0) return;
    question.sent -= 1;
    // The unsent probe may have been the only one so far.
    question.hasProbed = false;
    question.isPresumedFree = false;
    const endAt = this.#ends.get(ip);
    if (endAt === NEVER) return;
    this.#ends.cancel(ip);
    this.#due.set(ip, endAt);
  }

  /** Restarts the probe series for `ip` at `at`, discarding its progress. */
  restart(ip: Ip, at: Instant, pace?: Pace): void {
    const question = this.#questions.get(ip);
    if (question === undefined) return;
    question.pace = pace ?? question.pace;
    question.sent = 0;
    question.hasProbed = false;
    question.isPresumedFree = false;
    this.#ends.cancel(ip);
    this.#due.set(ip, at);
  }

  isAsking(ip: Ip): boolean {
    return this.#questions.has(ip);
  }

  /** Whether `ip` has been silent long enough to be written to a Service's status, but not yet long enough to be added. */
  isPresumedFree(ip: Ip): boolean {
    return this.#questions.get(ip)?.isPresumedFree === true;
  }

  /** Stops probing `ip` and discards its result, because the address is no longer wanted or its NIC is gone. */
  forget(ip: Ip): void {
    this.#stopAsking(ip);
    this.#evidence.delete(ip);
  }

  #confirm(now: Instant): readonly ProbeFrame[] {
    for (const [ip, sentAt] of this.#confirmed) {
      if (now < after(sentAt, CONFIRMING_MS)) break;
      this.#confirmed.delete(ip);
      this.#refuted.delete(ip);
    }
    const frames: ProbeFrame[] = [];
    for (const [ip, { ifIndex, at }] of this.#unconfirmed) {
      if (now < at || !this.#pace.take('confirm', ifIndex, ip, now)) continue;
      this.#unconfirmed.delete(ip);
      this.#confirmed.set(ip, now);
      frames.push({ ifIndex, ip });
    }
    return frames;
  }

  /** Drops the probe series and results of addresses whose NIC has changed. `nicOf` returns undefined for a NIC that is down. */
  keepOnly(nicOf: (ip: Ip) => IfIndex | undefined): void {
    for (const [ip, { ifIndex }] of this.#questions) if (nicOf(ip) !== ifIndex) this.#stopAsking(ip);
    for (const [ip, { ifIndex }] of this.#evidence) if (nicOf(ip) !== ifIndex) this.#evidence.delete(ip);
  }

  /** Discards "no reply" results and restarts probe series in a scope where this host may have had no connectivity. */
  doubt(isThere: (ifIndex: IfIndex, ip: Ip) => boolean, now: Instant): void {
    for (const [ip, { ifIndex, sent }] of this.#questions) {
      const isAtStart = sent === 0 && this.#due.get(ip) <= now;
      if (!isAtStart && isThere(ifIndex, ip)) this.restart(ip, now);
    }
    for (const [ip, { kind, ifIndex }] of this.#evidence)
      if (kind === 'silent' && isThere(ifIndex, ip)) this.#evidence.delete(ip);
  }

  /** The cached probe result for `ip`, unless it has expired. A reply stays valid until the next probe series replaces it. */
  evidence(ip: Ip, now: Instant): WireEvidence | undefined {
    const known = this.#evidence.get(ip);
    if (known?.kind === 'silent' && now > after(known.at, EVIDENCE_FRESH_MS)) return undefined;
    return known;
  }

  /** Whether `ip` has no probe result yet, or its result needs refreshing. */
  isDue(ip: Ip, now: Instant): boolean {
    const isUnknown = !this.#evidence.has(ip) && !this.#questions.has(ip);
    return isUnknown || now >= this.dueAt(ip);
  }

  /** When the result for `ip` needs refreshing; `NEVER` while it is being probed, or if it has no result. */
  dueAt(ip: Ip): Instant {
    const known = this.#evidence.get(ip);
    if (known === undefined || this.#questions.has(ip)) return NEVER;
    return known.kind === 'answered' ? known.retryAt : after(known.at, EVIDENCE_FRESH_MS - REFRESH_BEFORE_MS);
  }

  /** Records that `mac` claims `ip`, but only if `ip` is being probed or has a cached result. Returns whether it was recorded. */
  heard(ip: Ip, mac: Mac, now: Instant, retryMs = CONFLICT_RETRY_MS): boolean {
    const asked = this.#questions.get(ip) ?? this.#evidence.get(ip);
    if (asked === undefined) return false;
    this.answered(ip, asked.ifIndex, mac, now, retryMs);
    return true;
  }

  /** Records that the machine with `mac` uses `ip`, and schedules another probe series after `retryMs`. */
  answered(ip: Ip, ifIndex: IfIndex, mac: Mac, now: Instant, retryMs: number): void {
    this.#stopAsking(ip);
    this.#remember(ip, { kind: 'answered', mac, at: now, retryAt: after(now, retryMs), ifIndex });
  }

  /** Schedules an early retry, because the last reply for `ip` came from a member that will release it. `previous` is the earlier result. */
  expectRelease(ip: Ip, before: WireEvidence | undefined, now: Instant): void {
    const known = this.#evidence.get(ip);
    if (known?.kind !== 'answered') return;
    const releasingSince = (before?.kind === 'answered' ? before.releasingSince : undefined) ?? now;
    const pauseMs = Math.min(Math.max(now - releasingSince, RELEASE_FIRST_RETRY_MS), CONFLICT_RETRY_MS);
    this.#evidence.set(ip, { ...known, releasingSince, retryAt: after(now, pauseMs) });
  }

  /** Discards the cached reply for `ip` if it came from a member that is releasing the address. Returns whether it did. */
  forgetRelease(ip: Ip): boolean {
    const known = this.#evidence.get(ip);
    if (known?.kind !== 'answered' || known.releasingSince === undefined) return false;
    this.forget(ip);
    return true;
  }

  /** All addresses whose cached result is a reply from another machine. */
  *conflicts(): Iterable<readonly [Ip, Extract<WireEvidence, { kind: 'answered' }>]> {
    for (const [ip, known] of this.#evidence) if (known.kind === 'answered') yield [ip, known];
  }

  /** Returns the probes that are due and within the budget, and ends the probe series whose wait is over. */
  advance(now: Instant): ProbeRound {
    const { presumed, concluded } = this.#conclude(now);
    const frames: ProbeFrame[] = [...this.#confirm(now)];
    for (let ip = this.#due.peekDue(now); ip !== undefined; ip = this.#due.peekDue(now)) {
      const question = this.#questions.get(ip);
      if (question === undefined) {
        this.#stopAsking(ip);
        continue;
      }
      const { ifIndex } = question;
      if (question.urgency === 'none' && !this.#pace.take('background', ifIndex, ip, now)) {
        this.#due.set(ip, this.#pace.readyAt('background', ifIndex, ip));
        continue;
      }
      if (this.#budget.take(1, now) === 0) break;
      if (this.#leaves(ip, question, now)) {
        frames.push({ ifIndex, ip });
        question.hasProbed = true;
      } else question.hasSkipped = true;
      question.sent += 1;
      const { intervalMs, presumeMs } = question.pace;
      if (question.sent < PROBE_COUNT) this.#due.set(ip, after(now, intervalMs));
      else {
        this.#due.cancel(ip);
        this.#ends.set(ip, after(now, presumeMs));
      }
    }
    return { frames, presumed, concluded };
  }

  /** Counts the series' next probe against the switch port's rate limit. Returns false if the probe must be skipped. */
  #leaves(ip: Ip, { ifIndex, urgency, hasProbed }: Question, now: Instant): boolean {
    if (urgency === 'none') return true;
    if (urgency === 'first' && hasProbed && !this.#pace.isOpen(ifIndex, ip, now))
      return !this.#pace.isReserved(ifIndex, ip, now) && this.#pace.take('newVip', ifIndex, ip, now);
    this.#pace.sent(ifIndex, ip, now);
    return true;
  }

  deadline(): Instant {
    let confirmAt: Instant = NEVER;
    for (const [ip, { ifIndex, at }] of this.#unconfirmed)
      confirmAt = earliest(confirmAt, latest(at, this.#pace.readyAt('confirm', ifIndex, ip)));
    return earliest(this.#ends.first(), latest(this.#due.first(), this.#budget.readyAt(1)), confirmAt);
  }

  #conclude(now: Instant): Pick<ProbeRound, 'presumed' | 'concluded'> {
    const presumed: Ip[] = [];
    const concluded: Ip[] = [];
    for (let ip = this.#ends.peekDue(now); ip !== undefined; ip = this.#ends.peekDue(now)) {
      const question = this.#questions.get(ip);
      if (question !== undefined && now > after(this.#ends.get(ip), CHECKED_LATE_MS)) {
        this.restart(ip, now);
        continue;
      }
      if (question !== undefined && !question.isPresumedFree) {
        const { presumeMs, listenMs } = question.pace;
        question.isPresumedFree = true;
        if (this.evidence(ip, now)?.kind !== 'silent') presumed.push(ip);
        if (listenMs > presumeMs) {
          this.#ends.set(ip, after(this.#ends.get(ip), listenMs - presumeMs));
          continue;
        }
      }
      this.#stopAsking(ip);
      if (question === undefined) continue;
      this.#remember(ip, { kind: 'silent', at: now, ifIndex: question.ifIndex });
      if (question.hasSkipped) this.#askOnceMore(ip, question.ifIndex, after(now, AFTER_SKIPPED_MS));
      concluded.push(ip);
    }
    return { presumed, concluded };
  }

  #stopAsking(ip: Ip): void {
    this.#questions.delete(ip);
    this.#due.cancel(ip);
    this.#ends.cancel(ip);
  }

  #remember(ip: Ip, evidence: Known): void {
    this.#evidence.delete(ip);
    this.#evidence.set(ip, evidence);
    if (this.#evidence.size <= EVIDENCE_LIMIT) return;
    const oldest = this.#evidence.keys().next();
    if (!oldest.done) this.#evidence.delete(oldest.value);
  }
}
