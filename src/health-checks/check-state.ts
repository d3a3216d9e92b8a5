import type { AddressCheckState } from '../election/types.ts';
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
const MAX_DAMPED_TIMEOUT_MS = 300_000;
const MIN_INTERVAL_MS = 200;
const MAX_INTERVAL_MS = 1_000;
/** A failed check reaches the other hosts by gossip within this time. */
const GOSSIP_DELAY_MS = 300;
/** After lbd stalled, the check gets this much more time to pass. */
const STALL_GRACE_MS = 2_000;
/** A timer that is later than this means that lbd or the host stalled. */
const STALL_THRESHOLD_MS = 250;
/** After passing for this long, the damped timeout returns to its configured value. */
export const FLAP_EXPIRY_MS = 600_000;
const DAMPING = {
  factor: 2,
  maxDelay: MAX_DAMPED_TIMEOUT_MS,
  expiryMs: FLAP_EXPIRY_MS,
  isExpiryExclusive: true,
};

/** `ending`: the server is shutting down, or the port is closed. `bad`: any other failure, which may be transient. */
export type CheckOutcome = 'good' | 'bad' | 'ending';

export type CheckResult = {
  readonly outcome: CheckOutcome;
  /** The request and how it failed, as text for people; undefined if the check passed. */
  readonly reason: string | undefined;
  /** Why a passed check shows only that the server is running, not that it is healthy. */
  readonly weakness?: string;
};

/** The interval between checks: one second, or a fifth of a short timeout. */
export function checkIntervalMs(timeoutMs: number): number {
  return Math.min(MAX_INTERVAL_MS, Math.max(MIN_INTERVAL_MS, timeoutMs / 5));
}

export class CheckState {
  /** `firstDelay` is the configured timeout. */
  readonly #damping = { ...DAMPING, firstDelay: 0 };
  /** A flap: any host lost the VIP because its check timed out. Each failed check restarts the stable period. */
  readonly #damper = new FlapDamper(this.#damping);
  /** How many VIPs of the [[address]] this host holds. */
  #heldCount = 0;
  #state: AddressCheckState;
  #passesInRow = 0;
  #lastPassAt: Instant;
  /** When the timeout started: at the last pass, or when this host last acquired a VIP. */
  #timeoutStartedAt: Instant;
  #wasStallExcused = false;
  #lostAt = instant(Number.NEGATIVE_INFINITY);
  /** The last failure since the check last passed. */
  #reason: string | undefined;

  /** `isPassing`: start as passing, as on a host that still holds the VIP after a restart of lbd. */
  constructor(timeoutMs: number, isPassing: boolean, now: Instant) {
    this.#damping.firstDelay = timeoutMs;
    this.#state = isPassing ? 'able' : 'unable';
    this.#lastPassAt = now;
    this.#timeoutStartedAt = now;
    this.#damper.stableSince = now;
  }

  configure(timeoutMs: number): void {
    this.#damping.firstDelay = timeoutMs;
  }

  /**
   * Call before `recordResult()` and `checkDeadline()`. A new VIP restarts the timeout, or hosts whose checks failed together would
   * each lose it at once. Returns whether this host has lost its last VIP because the check timed out.
   */
  setHeldCount(count: number, now: Instant): boolean {
    const hasLost = count === 0 && this.#heldCount > 0 && this.#state === 'late';
    if (count > this.#heldCount) this.#timeoutStartedAt = now;
    this.#heldCount = count;
    if (count === 0 && this.#state === 'keeps') this.#fail(now);
    return hasLost;
  }

  recordResult({ outcome, reason }: CheckResult, now: Instant): void {
    this.checkDeadline(now);
    if (outcome === 'good') {
      this.#passesInRow += 1;
      this.#lastPassAt = now;
      this.#timeoutStartedAt = now;
      this.#wasStallExcused = false;
      if (this.#passesInRow >= RISE_COUNT) this.#state = 'able';
      // One pass lets the owner keep its VIPs, because other hosts' checks may have recovered a moment earlier.
      else if (!this.isPassing && this.#heldCount > 0) this.#state = 'keeps';
      if (this.isPassing) this.#reason = undefined;
      this.#damper.resetIfExpired(now);
      return;
    }
    this.#passesInRow = 0;
    this.#damper.stableSince = now;
    this.#reason = reason;
    if (outcome === 'ending' && this.isPassing) this.#state = 'unable';
  }

  /** Call at `deadline()`. A much later call means that lbd stalled, which is excused once per pass, so a slow host still fails. */
  checkDeadline(now: Instant): void {
    if (now < this.deadline()) return;
    const failsAt = after(this.#timeoutStartedAt, this.failAfterMs);
    if (now > after(failsAt, STALL_THRESHOLD_MS) && !this.#wasStallExcused) {
      this.#wasStallExcused = true;
      this.#timeoutStartedAt = after(now, STALL_GRACE_MS - this.failAfterMs);
      this.#lastPassAt = this.#timeoutStartedAt;
    } else if (now >= failsAt) this.#fail(now);
    else {
      this.#state = 'keeps';
      this.#passesInRow = 0;
    }
  }

  #fail(now: Instant): void {
    this.#state = 'late';
    this.#passesInRow = 0;
    this.#damper.stableSince = now;
    this.#reason ??= `no response for ${Math.round((now - this.#lastPassAt) / 100) / 10} s`;
  }

  /** A host lost the VIP because its check timed out. All hosts count this, so that the next owner has a longer timeout. */
  recordTimeoutMove(now: Instant): void {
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
  get advertised(): AddressCheckState {
    return this.#state;
  }

  /** The recent failure, as text for people; undefined while the check is healthy. */
  get reason(): string | undefined {
    if (this.isPassing) return this.#reason;
    if (this.#passesInRow === 0) return this.#reason ?? 'no response yet';
    const progress = `${this.#passesInRow} of ${RISE_COUNT} required good responses in a row`;
    return this.#reason === undefined ? `${progress} so far` : `${this.#reason}; since then ${progress}`;
  }

  /** The current timeout: how long the check may go without a pass. */
  get failAfterMs(): number {
    return this.#heldCount === 0 ? this.#readyMs : this.#damper.nextDelay;
  }

  /** The passes that this host still needs to be eligible, or the rest of a damped timeout during which it keeps its VIPs. */
  damperStatus(now: Instant): DamperStatus | undefined {
    if (this.#state === 'able') return undefined;
    const status = { kind: 'health-check', flaps: this.#damper.flaps } as const;
    const remainingPasses = RISE_COUNT - this.#passesInRow;
    if (this.#heldCount === 0 && this.#passesInRow > 0)
      return { ...status, remainingMs: remainingPasses * checkIntervalMs(this.#timeoutMs), remainingPasses };
    const isDamped = this.#state === 'keeps' && this.#passesInRow === 0 && status.flaps > 0;
    return isDamped ? { ...status, remainingMs: Math.max(0, this.deadline() - now) } : undefined;
  }

  get #timeoutMs(): number {
    return this.#damping.firstDelay;
  }

  /** How long this host stays eligible without a pass. The last passes of servers that fail together are up to one interval apart. */
  get #readyMs(): number {
    return this.#timeoutMs - checkIntervalMs(this.#timeoutMs) - GOSSIP_DELAY_MS;
  }

  /** When the state changes unless the check passes. */
  deadline(): Instant {
    if (!this.isPassing) return NEVER;
    return this.#state === 'able'
      ? after(this.#lastPassAt, this.#readyMs)
      : after(this.#timeoutStartedAt, this.failAfterMs);
  }
}
