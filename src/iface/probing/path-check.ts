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
  /** How long probes have gone unanswered, whether the fault is the target's or this host's. It is 0 until the third probe times out. */
  readonly unansweredMs: number;
  /** The MAC of the last reply. Set while `answer` is `yes`. */
  readonly mac?: Mac;
};

export const UNKNOWN: PathState = { answer: 'unknown', silentMs: 0, unansweredMs: 0 };

const MIN_MISSES_FOR_UNREACHABLE = 3;
export const REPLY_TIMEOUT_MS = 30;
/** The delays before the first retries of an unanswered probe. After these, the delay grows up to the regular probe interval. */
const RETRY_MS = [30, 30, 240, 400];
/** The longest time that a host may be briefly frozen, as during a VM snapshot. lbd has sent five probes by then. */
export const MAX_VM_FREEZE_MS = 700;
/** After this long without a reply, lbd probes an address less often. An ARP request from the address still triggers a probe at once. */
const LONG_SILENCE_MS = 300_000;
const SLOW_PROBE_INTERVAL_MS = 10_000;
/** How many probes may pass with no reply from any machine before lbd suspects its own link. Keyed by the address's current state. */
const MAX_PROBES_WITHOUT_WITNESS = { no: 6, yes: 2, unknown: 2 };

export class PathCheck {
  state = UNKNOWN;
  sentAt: Instant;
  nextAt: Instant;
  /** When the outstanding probe times out; `NEVER` if there is none. */
  timeoutAt = NEVER;
  #knownMac: Mac | undefined;
  #sentSinceReply = 0;
  #firstSentAt: Instant;
  /** The number of unanswered probes that count as proof that the address is unreachable. */
  #missCount = 0;
  #firstMissAt: Instant;
  #unwitnessedProbes = 0;
  #wasBroadcast = false;
  #unicastsLeft = 0;
  #isExpedited = false;

  constructor(mac: Mac | undefined, now: Instant) {
    this.#knownMac = mac;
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

  /** Records a probe as sent, and returns its destination MAC, or undefined to broadcast. `witnessedAt` is when any machine last replied. */
  send(
    everyMs: number,
    witnessedAt: Instant,
    now: Instant,
  ): { readonly to: Mac | undefined; readonly needsWitness: boolean } {
    const isFirst = this.#sentSinceReply === 0;
    if (isFirst) this.#firstSentAt = now;
    this.#unwitnessedProbes = isFirst || witnessedAt >= this.sentAt ? 0 : this.#unwitnessedProbes + 1;
    if (this.#unwitnessedProbes >= MAX_PROBES_WITHOUT_WITNESS[this.state.answer]) this.#missCount = 0;
    if (this.#missCount === 0) this.#firstMissAt = now;
    this.#wasBroadcast = this.#knownMac === undefined || (!isFirst && this.#unicastsLeft === 0);
    this.#unicastsLeft = Math.max(0, this.#unicastsLeft - 1);
    this.#isExpedited = false;
    this.sentAt = now;
    this.timeoutAt = after(now, REPLY_TIMEOUT_MS);
    this.nextAt = after(now, RETRY_MS[this.#sentSinceReply] ?? laterGapMs(everyMs, now - this.#firstSentAt));
    this.#sentSinceReply += 1;
    this.#missCount += 1;
    return { to: this.#wasBroadcast ? undefined : this.#knownMac, needsWitness: this.#unwitnessedProbes > 0 };
  }

  /** Handles a reply for the address. Returns true if the probe was unicast, which proves that this host's own link works. */
  onReply(mac: Mac, everyMs: number, now: Instant): boolean {
    const wasBroadcast = this.#wasBroadcast;
    this.#wasBroadcast = false;
    if (wasBroadcast && mac === this.#knownMac) {
      this.#missCount = Math.max(0, this.#missCount - 1);
      this.#unicastsLeft = MIN_MISSES_FOR_UNREACHABLE;
      this.expedite(now);
      return false;
    }
    this.#knownMac = mac;
    this.#sentSinceReply = this.#missCount = this.#unicastsLeft = 0;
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
    if (this.#missCount >= MIN_MISSES_FOR_UNREACHABLE && isWitnessed)
      this.state = { answer: 'no', silentMs: this.sentAt - this.#firstMissAt, unansweredMs };
    else if (this.state.answer === 'no' && this.#unwitnessedProbes < MAX_PROBES_WITHOUT_WITNESS.no)
      this.state = { ...this.state, unansweredMs };
    else if (this.#sentSinceReply >= MIN_MISSES_FOR_UNREACHABLE && (this.#unicastsLeft === 0 || !isWitnessed))
      this.state = { ...UNKNOWN, unansweredMs };
  }
}

function laterGapMs(everyMs: number, unansweredMs: number): number {
  if (unansweredMs >= LONG_SILENCE_MS) return Math.max(everyMs, SLOW_PROBE_INTERVAL_MS);
  return Math.max(REPLY_TIMEOUT_MS, Math.min(everyMs, unansweredMs / 2));
}
