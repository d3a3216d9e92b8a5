/**
 * The reachability state of one address for `reachability.ts`: when the next probe is due, where it goes, and what the replies prove.
 * A witness is another machine on the same NIC, whose reply shows that this host's own link works.
 *
 * The first probe is unicast and the next ones are broadcast, to find a changed MAC. A switch with ARP suppression (RFC 9161) answers
 * broadcasts even for a host that is off, so a broadcast's reply with the known MAC counts only after a unicast probe confirms it.
 */

import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';

export type PathState = {
  readonly answer: 'yes' | 'no' | 'unknown';
  /** How long the address has been proven unreachable; 0 unless `answer` is `no`. */
  readonly silentMs: number;
  /** How long probes have gone unanswered, even if this host's own link may be at fault. 0 until the third probe has timed out. */
  readonly unansweredMs: number;
  /** The MAC of the last reply. Set while `answer` is `yes`. */
  readonly mac?: Mac;
};

export const UNKNOWN: PathState = { answer: 'unknown', silentMs: 0, unansweredMs: 0 };

const MIN_MISSES_FOR_UNREACHABLE = 3;
export const REPLY_TIMEOUT_MS = 30;
/** The retry delays after the first unanswered probes. Later ones are half the time unanswered so far, up to the regular interval. */
const RETRY_MS = [30, 30, 240, 400];
/** An address that is unanswered for this long is not just briefly frozen, as in a VM snapshot. The fifth probe is sent by then. */
export const MAX_VM_FREEZE_MS = 700;
/** An address that stays silent this long is probed less often. When its host returns, that host's ARP requests trigger a probe. */
const LONG_SILENCE_MS = 300_000;
const LONG_SILENCE_EVERY_MS = 10_000;
/** After this many probes with no reply from any machine, misses stop counting, as this host may be at fault. By current answer. */
const MAX_PROBES_WITHOUT_WITNESS = { no: 6, yes: 2, unknown: 2 };

export class PathCheck {
  state = UNKNOWN;
  /** When the last probe was sent. */
  sentAt: Instant;
  nextAt: Instant;
  /** When the outstanding probe times out; `NEVER` if there is none. */
  timeoutAt = NEVER;
  #mac: Mac | undefined;
  /** The number of probes since the last reply. */
  #sentSinceReply = 0;
  #firstSentAt: Instant;
  /** The number of unanswered probes that count as proof that the address is unreachable. */
  #misses = 0;
  #firstMissAt: Instant;
  #unwitnessedProbes = 0;
  #wasBroadcast = false;
  #unicastsLeft = 0;
  #isExpedited = false;

  constructor(mac: Mac | undefined, now: Instant) {
    this.#mac = mac;
    this.sentAt = this.nextAt = this.#firstSentAt = this.#firstMissAt = now;
  }

  /** Whether the next probe may soon prove the address reachable or unreachable, so it takes priority over routine probes. */
  get isDecisive(): boolean {
    return this.#isExpedited || (this.#sentSinceReply > 0 && this.#sentSinceReply < 2 * RETRY_MS.length);
  }

  /** Brings the next probe forward, to `gapMs` after the last one. */
  expedite(now: Instant, gapMs = REPLY_TIMEOUT_MS): void {
    this.nextAt = earliest(this.nextAt, latest(now, after(this.sentAt, gapMs)));
    this.#isExpedited = true;
  }

  /** Records a probe, and returns its destination MAC (undefined: broadcast). `witnessedAt` is when any machine last replied. */
  send(
    everyMs: number,
    witnessedAt: Instant,
    now: Instant,
  ): { readonly to: Mac | undefined; readonly needsWitness: boolean } {
    const isFirst = this.#sentSinceReply === 0;
    if (isFirst) this.#firstSentAt = now;
    this.#unwitnessedProbes = isFirst || witnessedAt >= this.sentAt ? 0 : this.#unwitnessedProbes + 1;
    if (this.#unwitnessedProbes >= MAX_PROBES_WITHOUT_WITNESS[this.state.answer]) this.#misses = 0;
    if (this.#misses === 0) this.#firstMissAt = now;
    this.#wasBroadcast = this.#mac === undefined || (!isFirst && this.#unicastsLeft === 0);
    this.#unicastsLeft = Math.max(0, this.#unicastsLeft - 1);
    this.#isExpedited = false;
    this.sentAt = now;
    this.timeoutAt = after(now, REPLY_TIMEOUT_MS);
    this.nextAt = after(now, RETRY_MS[this.#sentSinceReply] ?? laterGapMs(everyMs, now - this.#firstSentAt));
    this.#sentSinceReply += 1;
    this.#misses += 1;
    return { to: this.#wasBroadcast ? undefined : this.#mac, needsWitness: this.#unwitnessedProbes > 0 };
  }

  /** Handles a reply for the address. Returns true if the probe was unicast, which proves that this host's own link works. */
  onReply(mac: Mac, everyMs: number, now: Instant): boolean {
    const wasBroadcast = this.#wasBroadcast;
    this.#wasBroadcast = false;
    if (wasBroadcast && mac === this.#mac) {
      this.#misses = Math.max(0, this.#misses - 1);
      this.#unicastsLeft = MIN_MISSES_FOR_UNREACHABLE;
      this.expedite(now);
      return false;
    }
    this.#mac = mac;
    this.#sentSinceReply = this.#misses = this.#unicastsLeft = 0;
    this.state = { ...UNKNOWN, answer: 'yes', mac };
    this.timeoutAt = NEVER;
    this.nextAt = after(now, everyMs);
    return !wasBroadcast;
  }

  /** Updates the address's reachability after a probe has timed out. `witnessedAt` is when any machine on the NIC last replied. */
  onTimeout(witnessedAt: Instant): void {
    this.timeoutAt = NEVER;
    const unansweredMs = this.sentAt - this.#firstSentAt;
    const isWitnessed = this.#unwitnessedProbes === 0 || witnessedAt >= this.sentAt;
    if (this.#misses >= MIN_MISSES_FOR_UNREACHABLE && isWitnessed)
      this.state = { answer: 'no', silentMs: this.sentAt - this.#firstMissAt, unansweredMs };
    else if (this.state.answer === 'no' && this.#unwitnessedProbes < MAX_PROBES_WITHOUT_WITNESS.no)
      this.state = { ...this.state, unansweredMs };
    else if (this.#sentSinceReply >= MIN_MISSES_FOR_UNREACHABLE && (this.#unicastsLeft === 0 || !isWitnessed))
      this.state = { ...UNKNOWN, unansweredMs };
  }
}

function laterGapMs(everyMs: number, unansweredMs: number): number {
  if (unansweredMs >= LONG_SILENCE_MS) return Math.max(everyMs, LONG_SILENCE_EVERY_MS);
  return Math.max(REPLY_TIMEOUT_MS, Math.min(everyMs, unansweredMs / 2));
}
