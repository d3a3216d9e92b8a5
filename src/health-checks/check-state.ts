import type { AddressState } from '../election/types.ts';
import { type DamperStatus, FlapDamper } from '../lib/flap-damper.ts';
import { after, type Instant, instant, latest, NEVER } from '../lib/time.ts';

/**
 * Whether what a static address is for works on this host, by the answers to its check. Pure.
 *
 *   able     takes addresses                     no good answer for `readyMs`: keeps
 *   keeps    keeps what it has, and takes none   no good answer for `patienceMs`: late
 *   late     gives up what it has to a host that is able. While there is none, one good answer: keeps
 *   unable   the same, because it ended, nothing listens, or it has never passed
 *
 * RISE_COUNT good answers in a row make each state `able`. A host without an address goes from `able` to `late` at once. `readyMs`
 * is a little less than the timeout. So when all fail together, as with an etcd that has no quorum, the owner finds no host that is able.
 *
 * Single bad answers change nothing: an API server with a slow etcd or too little processor time gives many. If hosts lose the
 * address in turn because of late answers, each further loss takes twice as long, so that clients are not disconnected again and
 * again.
 */

/** Good answers in a row before a host takes an address. */
export const RISE_COUNT = 3;
const LONGEST_PATIENCE_MS = 300_000;
const MOST_OFTEN_MS = 200;
const SELDOM_MS = 1_000;
/** News of a failed check reaches the other hosts within this time. */
const ADVERTISED_WITHIN_MS = 300;
/** After lbd stood still, the check gets this long for an answer. */
const GRACE_MS = 2_000;
/** Timers are less late than this, unless lbd or the host stood still. */
const LATE_MS = 250;
/** After good answers for this long, `timeout` counts as it is written. */
export const FORGIVE_MS = 600_000;
const DAMPING = { factor: 2, maxDelay: LONGEST_PATIENCE_MS, expiryMs: FORGIVE_MS, isExpiryExclusive: true };

/**
 * `ending`: it says that it is about to end, or nothing listens any more. `bad`: any other answer, or none, which says nothing
 * about the next one.
 */
export type CheckVerdict = 'good' | 'bad' | 'ending';

export type CheckAnswer = {
  readonly verdict: CheckVerdict;
  /** What lbd tried and what came back, for people; undefined for a good answer. */
  readonly reason: string | undefined;
  /** The same for a good answer that shows only that the server runs, not that it is healthy. */
  readonly weakness?: string;
};

/** How often a check is asked: each second, or five times within a short timeout. */
export function askEveryMs(timeoutMs: number): number {
  return Math.min(SELDOM_MS, Math.max(MOST_OFTEN_MS, timeoutMs / 5));
}

export class CheckState {
  /** `firstDelay` is the configured timeout. */
  readonly #damping = { ...DAMPING, firstDelay: 0 };
  /** A flap: any host lost the VIP because its check timed out. Each failed check restarts the stable period. */
  readonly #damper = new FlapDamper(this.#damping);
  /** How many of its addresses this host has. */
  #held = 0;
  #state: AddressState;
  #goodInRow = 0;
  #lastGoodAt: Instant;
  /** The last good answer, or the last time that this host got an address. */
  #waitsSince: Instant;
  #isExcused = false;
  #lostAt = instant(Number.NEGATIVE_INFINITY);
  /** The last failure since the check last passed. */
  #reason: string | undefined;

  /** `isPassing`: as on a host that has the address already, after a restart of lbd. It passes until answers say otherwise. */
  constructor(timeoutMs: number, isPassing: boolean, now: Instant) {
    this.#damping.firstDelay = timeoutMs;
    this.#state = isPassing ? 'able' : 'unable';
    this.#lastGoodAt = now;
    this.#waitsSince = now;
    this.#damper.stableSince = now;
  }

  configure(timeoutMs: number): void {
    this.#damping.firstDelay = timeoutMs;
  }

  /**
   * How many of its addresses this host has now. Call this before `answered()` and `checkDeadline()`. If there is a new one, the wait for a
   * good answer begins again: all hosts may have got their last one at the same time, and would lose the address in turn at once.
   * Returns whether the host has lost the last one because of late answers.
   */
  holds(count: number, now: Instant): boolean {
    const hasLost = count === 0 && this.#held > 0 && this.#state === 'late';
    if (count > this.#held) this.#waitsSince = now;
    this.#held = count;
    if (count === 0 && this.#state === 'keeps') this.#fail(now);
    return hasLost;
  }

  answered({ verdict, reason }: CheckAnswer, now: Instant): void {
    this.checkDeadline(now);
    if (verdict === 'good') {
      this.#goodInRow += 1;
      this.#lastGoodAt = now;
      this.#waitsSince = now;
      this.#isExcused = false;
      if (this.#goodInRow >= RISE_COUNT) this.#state = 'able';
      // Other hosts may have had their good answers a moment earlier.
      else if (!this.isPassing && this.#held > 0) this.#state = 'keeps';
      if (this.isPassing) this.#reason = undefined;
      this.#damper.resetIfExpired(now);
      return;
    }
    this.#goodInRow = 0;
    this.#damper.stableSince = now;
    this.#reason = reason;
    if (verdict === 'ending' && this.isPassing) this.#state = 'unable';
  }

  /**
   * The time passes. Call this at `deadline()`: if it is much later, this process did not run for a while, so it may have missed
   * answers. That counts once until the next good answer: a host that is always too slow still loses the address.
   */
  checkDeadline(now: Instant): void {
    if (now < this.deadline()) return;
    const failsAt = after(this.#waitsSince, this.patienceMs);
    if (now > after(failsAt, LATE_MS) && !this.#isExcused) {
      this.#isExcused = true;
      this.#waitsSince = after(now, GRACE_MS - this.patienceMs);
      this.#lastGoodAt = this.#waitsSince;
    } else if (now >= failsAt) this.#fail(now);
    else {
      this.#state = 'keeps';
      this.#goodInRow = 0;
    }
  }

  #fail(now: Instant): void {
    this.#state = 'late';
    this.#goodInRow = 0;
    this.#damper.stableSince = now;
    this.#reason ??= `no response for ${Math.round((now - this.#lastGoodAt) / 100) / 10} s`;
  }

  /** A host lost an address because its answers were late. All hosts count this, so that the next owner waits longer. */
  lostLate(now: Instant): void {
    this.#damper.stableSince = latest(this.#damper.stableSince, now);
    // The IPv4 and the IPv6 address went together.
    if (now < after(this.#lostAt, this.#timeoutMs)) return;
    this.#lostAt = now;
    this.#damper.recordFlap();
  }

  /** Whether this host may keep its addresses, whatever other hosts say. */
  get isPassing(): boolean {
    return this.#state === 'able' || this.#state === 'keeps';
  }

  /** As other hosts hear of it. */
  get advertised(): AddressState {
    return this.#state;
  }

  /** What the last attempts showed; undefined while all is well. */
  get reason(): string | undefined {
    if (this.isPassing) return this.#reason;
    if (this.#goodInRow === 0) return this.#reason ?? 'no response yet';
    const rising = `${this.#goodInRow} of ${RISE_COUNT} required good responses in a row`;
    return this.#reason === undefined ? `${rising} so far` : `${this.#reason}; since then ${rising}`;
  }

  /** How long the check passes without a good answer. */
  get patienceMs(): number {
    return this.#held === 0 ? this.#readyMs : this.#damper.nextDelay;
  }

  /** The passes that this host still needs to be eligible, or the rest of a damped timeout during which it keeps its VIPs. */
  damperStatus(now: Instant): DamperStatus | undefined {
    if (this.#state === 'able') return undefined;
    const status = { kind: 'health-check', flaps: this.#damper.flaps } as const;
    const remainingPasses = RISE_COUNT - this.#goodInRow;
    if (this.#held === 0 && this.#goodInRow > 0)
      return { ...status, remainingMs: remainingPasses * askEveryMs(this.#timeoutMs), remainingPasses };
    const isDamped = this.#state === 'keeps' && this.#goodInRow === 0 && status.flaps > 0;
    return isDamped ? { ...status, remainingMs: Math.max(0, this.deadline() - now) } : undefined;
  }

  get #timeoutMs(): number {
    return this.#damping.firstDelay;
  }

  /** How long this host takes addresses without a good answer. The last ones of servers that fail together are up to one question apart. */
  get #readyMs(): number {
    return this.#timeoutMs - askEveryMs(this.#timeoutMs) - ADVERTISED_WITHIN_MS;
  }

  /** When the state changes without a good answer. */
  deadline(): Instant {
    if (!this.isPassing) return NEVER;
    return this.#state === 'able'
      ? after(this.#lastGoodAt, this.#readyMs)
      : after(this.#waitsSince, this.patienceMs);
  }
}
