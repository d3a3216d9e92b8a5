import type { AddressState } from '../election/types.ts';
import { type DamperStatus, FlapDamper } from '../lib/flap-damper.ts';
import { after, type Instant, instant, latest, NEVER } from '../lib/time.ts';

/**
 * The health check state of an [[address]] on this host. RISE_COUNT passes in a row make any state `able`. Pure.
 *
 *   able     acquires VIPs                       no pass for `#readyMs`: keeps; without a VIP, late
 *   keeps    keeps its VIPs, but acquires none   no pass for `failAfterMs`: late
 *   late     hands its VIPs to an able host. While there is none, one pass: keeps
 *   unable   like late, because the server is shutting down, the port is closed, or the check never passed
 *
 * `#readyMs` is a little below the timeout, so when all servers fail together, as without an etcd quorum, the owner finds no able
 * host. Single failures change nothing, because an overloaded API server has many. Each move after a timeout doubles the next
 * timeout.
 */

/** Consecutive passes before a host may acquire a VIP. */
export const RISE_COUNT = 3;
const LONGEST_PATIENCE_MS = 300_000;
const MOST_OFTEN_MS = 200;
const SELDOM_MS = 1_000;
/** A failed check reaches the other hosts by gossip within this time. */
const ADVERTISED_WITHIN_MS = 300;
/** After lbd stalled, the check gets this much more time to pass. */
const GRACE_MS = 2_000;
/** A timer that is later than this means that lbd or the host stalled. */
const LATE_MS = 250;
/** After passing for this long, the damped timeout returns to its configured value. */
export const FORGIVE_MS = 600_000;
const DAMPING = { factor: 2, maxDelay: LONGEST_PATIENCE_MS, expiryMs: FORGIVE_MS, isExpiryExclusive: true };

/** `ending`: the server is shutting down, or the port is closed. `bad`: any other failure, which may be transient. */
export type CheckVerdict = 'good' | 'bad' | 'ending';

export type CheckAnswer = {
  readonly verdict: CheckVerdict;
  /** The request and how it failed, as text for people; undefined if the check passed. */
  readonly reason: string | undefined;
  /** Why a passed check shows only that the server is running, not that it is healthy. */
  readonly weakness?: string;
};

/** The interval between checks: one second, or a fifth of a short timeout. */
export function askEveryMs(timeoutMs: number): number {
  return Math.min(SELDOM_MS, Math.max(MOST_OFTEN_MS, timeoutMs / 5));
}

export class CheckState {
  /** `firstDelay` is the configured timeout. */
  readonly #damping = { ...DAMPING, firstDelay: 0 };
  /** A flap: any host lost the VIP because its check timed out. Each failed check restarts the stable period. */
  readonly #damper = new FlapDamper(this.#damping);
  /** How many VIPs of the [[address]] this host holds. */
  #held = 0;
  #state: AddressState;
  #goodInRow = 0;
  #lastGoodAt: Instant;
  /** When the timeout started: at the last pass, or when this host last acquired a VIP. */
  #waitsSince: Instant;
  #isExcused = false;
  #lostAt = instant(Number.NEGATIVE_INFINITY);
  /** The last failure since the check last passed. */
  #reason: string | undefined;

  /** `isPassing`: start as passing, as on a host that still holds the VIP after a restart of lbd. */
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
   * Call before `recordResult()` and `checkDeadline()`. A new VIP restarts the timeout, or hosts whose checks failed together would
   * each lose it at once. Returns whether this host has lost its last VIP because the check timed out.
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
      // One pass lets the owner keep its VIPs, because other hosts' checks may have recovered a moment earlier.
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
   * Call at `deadline()`. A much later call means that lbd stalled and may have missed responses. That is excused only once until the
   * next pass, so a host that is always too slow still loses the VIP.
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

  /** A host lost the VIP because its check timed out. All hosts count this, so that the next owner has a longer timeout. */
  lostLate(now: Instant): void {
    this.#damper.stableSince = latest(this.#damper.stableSince, now);
    // The IPv4 and IPv6 VIPs move together and count as one flap.
    if (now < after(this.#lostAt, this.#timeoutMs)) return;
    this.#lostAt = now;
    this.#damper.recordFlap();
  }

  /** Whether this host may keep its VIPs, regardless of the other hosts. */
  get isPassing(): boolean {
    return this.#state === 'able' || this.#state === 'keeps';
  }

  /** The state to gossip. */
  get advertised(): AddressState {
    return this.#state;
  }

  /** The recent failure, as text for people; undefined while the check is healthy. */
  get reason(): string | undefined {
    if (this.isPassing) return this.#reason;
    if (this.#goodInRow === 0) return this.#reason ?? 'no response yet';
    const rising = `${this.#goodInRow} of ${RISE_COUNT} required good responses in a row`;
    return this.#reason === undefined ? `${rising} so far` : `${this.#reason}; since then ${rising}`;
  }

  /** The current timeout: how long the check may go without a pass. */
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

  /** How long this host stays eligible without a pass. The last passes of servers that fail together are up to one interval apart. */
  get #readyMs(): number {
    return this.#timeoutMs - askEveryMs(this.#timeoutMs) - ADVERTISED_WITHIN_MS;
  }

  /** When the state changes unless the check passes. */
  deadline(): Instant {
    if (!this.isPassing) return NEVER;
    return this.#state === 'able'
      ? after(this.#lastGoodAt, this.#readyMs)
      : after(this.#waitsSince, this.patienceMs);
  }
}
