/**
 * The health check state of an [[address]] on this host. `REQUIRED_PASSES` passes in a row make any state `able`. Pure.
 *
 *   able     acquires VIPs                       no pass for `#eligibleForMs`: keeps; without a VIP, late
 *   keeps    keeps its VIPs, but acquires none   no pass for `failAfterMs`: late
 *   late     hands its VIPs to an able host. While there is none, one pass: keeps
 *   unable   like late, because the server is shutting down, the port is closed, or the check never passed
 *
 * `#eligibleForMs` is a little below the timeout, so when all servers fail together, as without an etcd quorum, the owner finds no able
 * host. Single failures change nothing, because an overloaded API server has many. Each move after a timeout doubles the next
 * timeout.
 */

import { type DamperStatus, FlapDamper } from '../lib/flap-damper.ts';
import { after, type Instant, instant, latest, NEVER } from '../lib/time.ts';
import type { AddressCheckState } from '../placement/types.ts';

/** How many health checks in a row must pass before a host may acquire the VIP. */
export const REQUIRED_PASSES = 3;
const MAX_DAMPED_TIMEOUT_MS = 300_000;
const MIN_INTERVAL_MS = 200;
const MAX_INTERVAL_MS = 1_000;
/** The time that gossip needs to bring a failed health check to the other hosts. */
const GOSSIP_DELAY_MS = 300;
/** After lbd has stalled, the health check gets this much more time to pass before it times out. */
const STALL_GRACE_MS = 2_000;
/** A timer that is later than this means that lbd or the host stalled. */
const STALL_THRESHOLD_MS = 250;
/** After the health check has passed for this long, flap damping ends and its timeout returns to the configured value. */
export const FLAP_EXPIRY_MS = 600_000;
/** How the health check timeout grows while the VIP keeps moving because checks time out. */
const CHECK_TIMEOUT_DAMPING = {
  factor: 2,
  maxDelay: MAX_DAMPED_TIMEOUT_MS,
  expiryMs: FLAP_EXPIRY_MS,
  isExpiryExclusive: true,
};

/** A health check's outcome. `ending`: the server is shutting down, or its port is closed. `bad`: any other, maybe transient, failure. */
export type CheckOutcome = 'good' | 'bad' | 'ending';

export type CheckResult = {
  readonly outcome: CheckOutcome;
  /** The request and how it failed, as text for people; undefined if the check passed. */
  readonly reason: string | undefined;
  /** Set if the check passed, but showed only that the server is running and not that it is healthy. Says why. */
  readonly weakness?: string;
};

/** The interval between health checks: a fifth of the timeout, but between 200 ms and one second. */
export function checkIntervalMs(timeoutMs: number): number {
  return Math.min(MAX_INTERVAL_MS, Math.max(MIN_INTERVAL_MS, timeoutMs / 5));
}

export class CheckState {
  /** The flap damping policy for the health check timeout. `firstDelay` is the configured timeout. */
  readonly #damperPolicy = { ...CHECK_TIMEOUT_DAMPING, firstDelay: 0 };
  /** Lengthens the check timeout each time a timeout on any host moves the VIP. Each failed check postpones its reset. */
  readonly #damper = new FlapDamper(this.#damperPolicy);
  #heldVipCount = 0;
  #state: AddressCheckState;
  #passesInRow = 0;
  #lastPassAt: Instant;
  /** When the health check timeout started: at the last pass, or when this host last acquired a VIP. */
  #timeoutStartedAt: Instant;
  #wasTimeoutExtended = false;
  #lastFlapAt = instant(Number.NEGATIVE_INFINITY);
  /** The text of the last failure since the health check last passed. */
  #reason: string | undefined;

  /** `isPassing`: start as passing, as on a host that still holds the VIP after a restart of lbd. */
  constructor(timeoutMs: number, isPassing: boolean, now: Instant) {
    this.#damperPolicy.firstDelay = timeoutMs;
    this.#state = isPassing ? 'able' : 'unable';
    this.#lastPassAt = now;
    this.#timeoutStartedAt = now;
    this.#damper.stableSince = now;
  }

  configure(timeoutMs: number): void {
    this.#damperPolicy.firstDelay = timeoutMs;
  }

  /**
   * Sets how many VIPs of the [[address]] this host holds. Returns whether it lost the last VIP to a check timeout. A new VIP
   * restarts the timeout; otherwise it would move on at once when all hosts' checks fail. Call before `recordResult()` and
   * `checkDeadline()`.
   */
  setHeldCount(count: number, now: Instant): boolean {
    const hasLostLastVip = count === 0 && this.#heldVipCount > 0 && this.#state === 'late';
    if (count > this.#heldVipCount) this.#timeoutStartedAt = now;
    this.#heldVipCount = count;
    if (count === 0 && this.#state === 'keeps') this.#markTimedOut(now);
    return hasLostLastVip;
  }

  recordResult({ outcome, reason }: CheckResult, now: Instant): void {
    this.checkDeadline(now);
    if (outcome === 'good') {
      this.#passesInRow += 1;
      this.#lastPassAt = now;
      this.#timeoutStartedAt = now;
      this.#wasTimeoutExtended = false;
      if (this.#passesInRow >= REQUIRED_PASSES) this.#state = 'able';
      // One pass lets a failing owner keep its VIPs. Otherwise they would move to a host whose check recovered a moment earlier.
      else if (!this.isPassing && this.#heldVipCount > 0) this.#state = 'keeps';
      if (this.isPassing) this.#reason = undefined;
      this.#damper.resetIfExpired(now);
      return;
    }
    this.#passesInRow = 0;
    this.#damper.stableSince = now;
    this.#reason = reason;
    if (outcome === 'ending' && this.isPassing) this.#state = 'unable';
  }

  /** Applies the health check timeout; call at `deadline()`. A stall of lbd extends the timeout, but only once until the next pass. */
  checkDeadline(now: Instant): void {
    if (now < this.deadline()) return;
    const failsAt = after(this.#timeoutStartedAt, this.failAfterMs);
    if (now > after(failsAt, STALL_THRESHOLD_MS) && !this.#wasTimeoutExtended) {
      this.#wasTimeoutExtended = true;
      this.#timeoutStartedAt = after(now, STALL_GRACE_MS - this.failAfterMs);
      this.#lastPassAt = this.#timeoutStartedAt;
    } else if (now >= failsAt) this.#markTimedOut(now);
    else {
      this.#state = 'keeps';
      this.#passesInRow = 0;
    }
  }

  #markTimedOut(now: Instant): void {
    this.#state = 'late';
    this.#passesInRow = 0;
    this.#damper.stableSince = now;
    this.#reason ??= `no response for ${Math.round((now - this.#lastPassAt) / 100) / 10} s`;
  }

  /** Records that a host lost the VIP because its check timed out. All hosts count this, so that the next owner waits longer. */
  recordTimeoutMove(now: Instant): void {
    this.#damper.stableSince = latest(this.#damper.stableSince, now);
    // Ignore a second move within one timeout: the IPv4 and IPv6 VIPs move together, and count as one flap.
    if (now < after(this.#lastFlapAt, this.#timeoutMs)) return;
    this.#lastFlapAt = now;
    this.#damper.recordFlap();
  }

  /** Whether the health check lets this host keep its VIPs, whatever the other hosts' checks say. */
  get isPassing(): boolean {
    return this.#state === 'able' || this.#state === 'keeps';
  }

  /** The health check state that this host gossips to the other hosts. */
  get advertised(): AddressCheckState {
    return this.#state;
  }

  /** The recent failure, as text for people; undefined while the check is healthy. */
  get reason(): string | undefined {
    if (this.isPassing) return this.#reason;
    if (this.#passesInRow === 0) return this.#reason ?? 'no response yet';
    const progress = `${this.#passesInRow} of ${REQUIRED_PASSES} required good responses in a row`;
    return this.#reason === undefined ? `${progress} so far` : `${this.#reason}; since then ${progress}`;
  }

  /** How long the health check may go without a pass before it fails. For a VIP's owner, flap damping may lengthen it. */
  get failAfterMs(): number {
    return this.#heldVipCount === 0 ? this.#eligibleForMs : this.#damper.nextDelay;
  }

  /** For status output: how many passes this host still needs to be eligible, or how long flap damping lets it keep its VIPs. */
  damperStatus(now: Instant): DamperStatus | undefined {
    if (this.#state === 'able') return undefined;
    const status = { kind: 'health-check', flaps: this.#damper.flaps } as const;
    const remainingPasses = REQUIRED_PASSES - this.#passesInRow;
    if (this.#heldVipCount === 0 && this.#passesInRow > 0)
      return { ...status, remainingMs: remainingPasses * checkIntervalMs(this.#timeoutMs), remainingPasses };
    const isDamped = this.#state === 'keeps' && this.#passesInRow === 0 && status.flaps > 0;
    return isDamped ? { ...status, remainingMs: Math.max(0, this.deadline() - now) } : undefined;
  }

  get #timeoutMs(): number {
    return this.#damperPolicy.firstDelay;
  }

  /**
   * How long after its last passed check this host may still acquire VIPs: the timeout, minus one check interval and the gossip
   * delay. So when all servers fail together, no standby is left when the owner times out, and the VIP stays.
   */
  get #eligibleForMs(): number {
    return this.#timeoutMs - checkIntervalMs(this.#timeoutMs) - GOSSIP_DELAY_MS;
  }

  /** When this host's health check state next gets worse if no check passes. */
  deadline(): Instant {
    if (!this.isPassing) return NEVER;
    return this.#state === 'able'
      ? after(this.#lastPassAt, this.#eligibleForMs)
      : after(this.#timeoutStartedAt, this.failAfterMs);
  }
}
