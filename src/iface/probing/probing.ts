import { Alarms } from '../../lib/alarms.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex, WireEvidence } from '../types.ts';
import { FramePace } from '../wire/frame-rate-limit.ts';

/**
 * Asks the segment whether another station has an address: three ARP probes (sender 0.0.0.0) or neighbour solicitations,
 * then some time of listening. RFC 5227 2.1.1 takes 5 to 7 s for this, and a Service cannot wait that long.
 *
 * lbd probes for the next candidates before a Service needs them (`AHEAD`, 150 ms). It probes for an address that a Service
 * names while the Service waits (`WAITED_FOR`, 40 ms), unless a station was heard to have it lately. A station that answers
 * within LATE_ANSWER_MS after lbd took the address gets it back, and so does one that answers while lbd asks once more. lbd reports
 * later answers as a conflict.
 *
 *   (nothing) ──request──► asking ──3 probes, silence──► presumed free ──more silence──► silent, for EVIDENCE_FRESH_MS
 *                            └──────────────an answer──────────┴──► answered, asked again every CONFLICT_RETRY_MS
 *
 * The status of a Service may list an address that is presumed free, and no host holds it yet. The rest of the silence
 * passes while the status is on its way.
 *
 * Silence that is some seconds old does not show a machine that has come since. So lbd asks once more when a Service gets the
 * address, with one probe, for which nothing waits (`confirm()`).
 *
 * Three probes for each of several new Services would exceed the ARP limit of a switch port. So for an address that no station is
 * known to have had, lbd skips the second and third probe when there is no room for them. It listens as long as for three, and
 * asks once more after a second, when there is room.
 *
 * A member that answers for the address of a deleted Service has not heard of the deletion yet, and removes the address
 * when it does. lbd asks again after RELEASE_FIRST_RETRY_MS, then after pauses that double.
 */

export const PROBE_COUNT = 3;

/** The timing of a question: the time between probes, and how long lbd listens after the last one. */
export type Pace = {
  readonly intervalMs: number;
  /** The address is presumed free this long after the last probe. */
  readonly presumeMs: number;
  /** It is known to be free this long after the last probe. */
  readonly listenMs: number;
};

export function evenPace(intervalMs: number): Pace {
  return { intervalMs, presumeMs: intervalMs, listenMs: intervalMs };
}

/** For questions whose answer nobody waits for, or that may get a slow answer. */
export const AHEAD = evenPace(50);
/** Takes about as long as the question before a take-over (`failover-probe-group.ts`). */
export const WAITED_FOR: Pace = { intervalMs: 8, presumeMs: 8, listenMs: 24 };
/**
 * How long silence counts. Meanwhile lbd hears the announcements of new owners, so this only limits the
 * effect of missed ones.
 */
export const EVIDENCE_FRESH_MS = 60_000;
/** lbd asks again this long before silence stops counting, so that candidates are always fresh. */
const REFRESH_BEFORE_MS = 20_000;
/** A station that had the address before gets it back if it answers within this time after lbd took it. */
export const LATE_ANSWER_MS = 150;
/** If lbd looks at the end of the silence this late, it did not run meanwhile and may have missed an answer. It asks again. */
export const CHECKED_LATE_MS = 200;
export const CONFLICT_RETRY_MS = 60_000;
/** A member removes the address of a deleted Service within this time. */
export const RELEASE_MS = 1_000;
/** Silence that is younger needs no confirmation. */
const CONFIRM_AFTER_MS = 100;
/** An answer to the one probe counts for this long. */
const CONFIRMING_MS = 1_000;
/** After skipped probes, lbd asks once more this much later (PROBE_MIN of RFC 5227). */
const AFTER_SKIPPED_MS = 1_000;
/** So many confirmations wait for their turn at most. For others, silence counts as it is. */
const CONFIRMATIONS_LIMIT = 64;
/** A machine that has the address usually answers the one probe within this time. */
export const ANSWER_MS = 5;
const RELEASE_FIRST_RETRY_MS = 20;
/** With more evidence than this, lbd forgets the oldest, which only costs a new question. */
export const EVIDENCE_LIMIT = 16_384;

const FRAMES_PER_S = 5_000;
const BURST_FRAMES = 256;

/** Frame budget that all questions of a host share. */
export function probeBudget(): TokenBucket {
  return new TokenBucket(FRAMES_PER_S, BURST_FRAMES);
}

/** Evidence counts only for the NIC on which lbd found it. */
type Known = WireEvidence & { readonly ifIndex: IfIndex };

/**
 * Which probes of a question ignore the limit of the port. `first`: the other two are skipped when there is no room.
 * `none`: all wait for room, because nobody waits for the answer.
 */
export type Urgency = 'all' | 'first' | 'none';

type Question = {
  readonly ifIndex: IfIndex;
  pace: Pace;
  /** Probes whose turn is over, also skipped ones. */
  sent: number;
  urgency: Urgency;
  /** At least one probe has left. */
  hasProbed: boolean;
  hasSkipped: boolean;
  isPresumedFree: boolean;
};

/** `to`: send it to that station alone; undefined: to everybody. */
export type ProbeFrame = { readonly ifIndex: IfIndex; readonly ip: Ip; readonly to?: Mac };

export type ProbeRound = {
  readonly frames: readonly ProbeFrame[];
  /** Addresses that are presumed free from this round on, and were not known to be free. */
  readonly presumed: readonly Ip[];
  /** Addresses whose question got its final answer in this round. */
  readonly concluded: readonly Ip[];
};

export class Probing {
  readonly #questions = new Map<Ip, Question>();
  /**
   * When the next probe of each question is due. After the last probe, `#ends` has the end of the listening,
   * which needs no budget.
   */
  readonly #due = new Alarms<Ip>();
  readonly #ends = new Alarms<Ip>();
  readonly #evidence = new Map<Ip, Known>();
  /** Addresses to ask for once more, from `at` on, when there is room for a frame. */
  readonly #unconfirmed = new Map<Ip, { readonly ifIndex: IfIndex; readonly at: Instant }>();
  /** When lbd asked for them once more, oldest first. Bounded by CONFIRMING_MS and the budget. */
  readonly #confirmed = new Map<Ip, Instant>();
  /** Those of `#confirmed` for which a machine outside the cluster has replied. */
  readonly #refuted = new Set<Ip>();
  readonly #budget: TokenBucket;
  readonly #pace: FramePace;

  constructor(budget = probeBudget(), pace = new FramePace()) {
    this.#budget = budget;
    this.#pace = pace;
  }

  /** Starts asking for `ip`, unless that is under way. */
  request(ip: Ip, ifIndex: IfIndex, now: Instant, pace = AHEAD, urgency: Urgency = 'all'): void {
    const question = this.#questions.get(ip);
    if (urgency === 'first' && pace === WAITED_FOR && question?.pace !== WAITED_FOR)
      this.#pace.serviceWaits(ifIndex, ip, now);
    if (question?.ifIndex === ifIndex) return this.#hurry(ip, question, { pace, urgency }, now);
    this.#ask(ip, { ifIndex, pace, sent: 0, urgency }, now);
  }

  /**
   * Asks for `ip` at the pace of spare frames. Returns false while there is any other question. One probe is enough to
   * renew silence that still counts.
   */
  requestSpare(ip: Ip, ifIndex: IfIndex, now: Instant): boolean {
    if (this.isBusy) return false;
    const sent = this.evidence(ip, now)?.kind === 'silent' ? PROBE_COUNT - 1 : 0;
    this.#ask(ip, { ifIndex, pace: AHEAD, sent, urgency: 'none' }, now);
    return true;
  }

  /** A Service gets `ip` because the wire was silent: asks once more, unless that was a moment ago. */
  confirm(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    const known = this.#evidence.get(ip);
    if (known?.kind !== 'silent' || now < after(known.at, CONFIRM_AFTER_MS)) return;
    if (this.#confirmed.has(ip) || this.isAsking(ip)) return;
    // In a batch there is room for one probe a second for each address.
    const isReserved = this.#pace.isReserved(ifIndex, ip, now);
    this.#askOnceMore(ip, ifIndex, isReserved ? latest(now, after(known.at, AFTER_SKIPPED_MS)) : now);
  }

  #askOnceMore(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    if (this.#unconfirmed.has(ip) || this.#unconfirmed.size < CONFIRMATIONS_LIMIT)
      this.#unconfirmed.set(ip, { ifIndex, at });
  }

  /** Whether lbd asks for `ip` once more, and an answer still counts. */
  isConfirming(ip: Ip): boolean {
    return this.#unconfirmed.has(ip) || this.#confirmed.has(ip);
  }

  /** A machine outside the cluster has replied for `ip`. Returns whether lbd has just asked for it once more. */
  refute(ip: Ip): boolean {
    if (this.#confirmed.has(ip)) this.#refuted.add(ip);
    return this.#refuted.has(ip);
  }

  /** Whether a machine outside the cluster has just replied when lbd asked for `ip` once more. */
  isRefuted(ip: Ip): boolean {
    return this.#refuted.has(ip);
  }

  /**
   * When lbd has probably read the answer to the one probe for `ip`; `now` if it sent none. After a probe the result is always in
   * the future, so that lbd reads its sockets first.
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

  /** Somebody waits for the answer now. The rest of the question goes at the quicker pace, and not as spare frames. */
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

  /** Records that nobody else has `ip`, where lbd knows it without a probe. */
  trust(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#remember(ip, { kind: 'silent', at: now, ifIndex });
  }

  /** The NIC did not send the last probe for `ip`. Silence after it would prove nothing, so lbd repeats it. */
  unsent(ip: Ip): void {
    const question = this.#questions.get(ip);
    if (question === undefined || question.sent === 0) return;
    question.sent -= 1;
    // The lost probe may be the only one so far.
    question.hasProbed = false;
    question.isPresumedFree = false;
    const endAt = this.#ends.get(ip);
    if (endAt === NEVER) return;
    this.#ends.cancel(ip);
    this.#due.set(ip, endAt);
  }

  /** Starts the question for `ip` again at `at`, at that pace; the silence so far does not count. */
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

  /** Whether the wire was silent long enough to write `ip` into a status, but not yet long enough to hold it. */
  isPresumedFree(ip: Ip): boolean {
    return this.#questions.get(ip)?.isPresumedFree === true;
  }

  /** Ends the question and forgets the evidence: the address is no longer wanted, or its NIC is gone. */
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
      if (now < at || !this.#pace.take('check', ifIndex, ip, now)) continue;
      this.#unconfirmed.delete(ip);
      this.#confirmed.set(ip, now);
      frames.push({ ifIndex, ip });
    }
    return frames;
  }

  /**
   * The host changed. Forgets questions and evidence of any other NIC than the one where the address belongs now. `nicOf`
   * returns undefined for a NIC that is down.
   */
  keepOnly(nicOf: (ip: Ip) => IfIndex | undefined): void {
    for (const [ip, { ifIndex }] of this.#questions) if (nicOf(ip) !== ifIndex) this.#stopAsking(ip);
    for (const [ip, { ifIndex }] of this.#evidence) if (nicOf(ip) !== ifIndex) this.#evidence.delete(ip);
  }

  /** Perhaps nobody there heard this host. Forgets the silence that it found, and starts open questions again. */
  doubt(isThere: (ifIndex: IfIndex, ip: Ip) => boolean, now: Instant): void {
    for (const [ip, { ifIndex, sent }] of this.#questions) {
      const isAtStart = sent === 0 && this.#due.get(ip) <= now;
      if (!isAtStart && isThere(ifIndex, ip)) this.restart(ip, now);
    }
    for (const [ip, { kind, ifIndex }] of this.#evidence)
      if (kind === 'silent' && isThere(ifIndex, ip)) this.#evidence.delete(ip);
  }

  /** What the wire said about `ip`, if that still counts at `now`. An answer counts until the next question says otherwise. */
  evidence(ip: Ip, now: Instant): WireEvidence | undefined {
    const known = this.#evidence.get(ip);
    if (known?.kind === 'silent' && now > after(known.at, EVIDENCE_FRESH_MS)) return undefined;
    return known;
  }

  /** Whether lbd should ask for `ip` (again), if anything here needs to know. */
  isDue(ip: Ip, now: Instant): boolean {
    const isUnknown = !this.#evidence.has(ip) && !this.#questions.has(ip);
    return isUnknown || now >= this.dueAt(ip);
  }

  /** When `isDue()` will turn true for `ip`; NEVER while lbd asks for it, or knows nothing about it. */
  dueAt(ip: Ip): Instant {
    const known = this.#evidence.get(ip);
    if (known === undefined || this.#questions.has(ip)) return NEVER;
    return known.kind === 'answered' ? known.retryAt : after(known.at, EVIDENCE_FRESH_MS - REFRESH_BEFORE_MS);
  }

  /** Somebody claims `ip`. lbd asks again after `retryMs`. Returns whether this host had asked for `ip`. */
  heard(ip: Ip, mac: Mac, now: Instant, retryMs = CONFLICT_RETRY_MS): boolean {
    const asked = this.#questions.get(ip) ?? this.#evidence.get(ip);
    if (asked === undefined) return false;
    this.answered(ip, asked.ifIndex, mac, now, retryMs);
    return true;
  }

  /** Records that somebody has `ip`, whether this host had asked or not. */
  answered(ip: Ip, ifIndex: IfIndex, mac: Mac, now: Instant, retryMs: number): void {
    this.#stopAsking(ip);
    this.#remember(ip, { kind: 'answered', mac, at: now, retryAt: after(now, retryMs), ifIndex });
  }

  /** The last answer for `ip` came from a member, which will remove the address. `before`: the evidence before that answer. */
  expectRelease(ip: Ip, before: WireEvidence | undefined, now: Instant): void {
    const known = this.#evidence.get(ip);
    if (known?.kind !== 'answered') return;
    const releasingSince = (before?.kind === 'answered' ? before.releasingSince : undefined) ?? now;
    const pauseMs = Math.min(Math.max(now - releasingSince, RELEASE_FIRST_RETRY_MS), CONFLICT_RETRY_MS);
    this.#evidence.set(ip, { ...known, releasingSince, retryAt: after(now, pauseMs) });
  }

  /** Forgets the answer of a member for `ip`, but not that of a station outside the cluster. Returns whether there was one. */
  forgetRelease(ip: Ip): boolean {
    const known = this.#evidence.get(ip);
    if (known?.kind !== 'answered' || known.releasingSince === undefined) return false;
    this.forget(ip);
    return true;
  }

  /** All addresses that somebody answered for. */
  *conflicts(): Iterable<readonly [Ip, Extract<WireEvidence, { kind: 'answered' }>]> {
    for (const [ip, known] of this.#evidence) if (known.kind === 'answered') yield [ip, known];
  }

  /** Sends the probes that are due and within the budget, and ends the questions whose time is over. */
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
      if (question.urgency === 'none' && !this.#pace.take('spare', ifIndex, ip, now)) {
        this.#due.set(ip, this.#pace.readyAt('spare', ifIndex, ip));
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

  /** Counts the next probe of the question for the limit of the port. Returns false if it is to be skipped. */
  #leaves(ip: Ip, { ifIndex, urgency, hasProbed }: Question, now: Instant): boolean {
    if (urgency === 'none') return true;
    if (urgency === 'first' && hasProbed && !this.#pace.isOpen(ifIndex, ip, now))
      return !this.#pace.isReserved(ifIndex, ip, now) && this.#pace.take('wanted', ifIndex, ip, now);
    this.#pace.sent(ifIndex, ip, now);
    return true;
  }

  deadline(): Instant {
    let confirmAt: Instant = NEVER;
    for (const [ip, { ifIndex, at }] of this.#unconfirmed)
      confirmAt = earliest(confirmAt, latest(at, this.#pace.readyAt('check', ifIndex, ip)));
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
