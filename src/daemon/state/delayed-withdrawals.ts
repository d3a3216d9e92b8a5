/**
 * Delays the withdrawal of a VIP that node selectors move to another host, so that routers learn the new path first. Applies to VIPs
 * without an election: routed VIPs, and all VIPs of a host without gossip. Pure.
 */

import { Failback } from '../../election/ownership/failback.ts';
import type { DamperStatus } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { WithdrawalInputs } from '../../placement/types.ts';

type VipState = {
  /** This host has left the VIP to a preferred host. */
  isReleased: boolean;
  readonly preferredHostCount: number;
  /** When that host stopped serving the VIP. This counts as a failure only once this host has added the VIP in its place. */
  readonly lostAt: Instant | undefined;
};

export class DelayedWithdrawals {
  readonly #failback = new Failback();
  /** The VIPs of the current reconciliation, and of the previous one. */
  #states = new Map<Ip, VipState>();
  #previousStates: ReadonlyMap<Ip, VipState> = new Map();
  #deadline: Instant = NEVER;

  /** Whether this host keeps serving a VIP that it should release. Call for each VIP with node selectors, then call `finish()`. */
  keepsServing(
    ip: Ip,
    { ineligibility, isHeld, awaitsSuccessor, preferredHostCount }: WithdrawalInputs,
    now: Instant,
  ): boolean {
    const previous = this.#states.get(ip) ?? this.#previousStates.get(ip);
    // If there are fewer preferred hosts than before, one was drained or has lost its label. That is no failure.
    const mayHaveFailed = previous?.isReleased === true && preferredHostCount >= previous.preferredHostCount;
    const lostAt = mayHaveFailed ? now : previous?.lostAt;
    const state: VipState = {
      isReleased: ineligibility === 'not-preferred' && !isHeld,
      preferredHostCount,
      lostAt: ineligibility === undefined ? lostAt : undefined,
    };
    this.#states.set(ip, state);
    if (ineligibility !== undefined && isHeld && previous?.lostAt !== undefined)
      this.#failback.recordFailure(ip, previous.lostAt);
    if (ineligibility === undefined || ineligibility === 'reluctant' || !isHeld || awaitsSuccessor) {
      this.#failback.reset(ip);
      return ineligibility !== undefined && isHeld && awaitsSuccessor;
    }
    const releaseAt =
      ineligibility === 'not-selected'
        ? this.#failback.withdrawAt(ip, now)
        : this.#failback.failbackAt(ip, 'any', now);
    if (now < releaseAt) this.#deadline = earliest(this.#deadline, releaseAt);
    else state.isReleased = ineligibility === 'not-preferred';
    return now < releaseAt;
  }

  /** Asks for another reconciliation, for a VIP that waits for something of which no event tells. */
  recheckAt(at: Instant): void {
    this.#deadline = earliest(this.#deadline, at);
  }

  /** Forgets the VIPs that were not passed to `keepsServing()` in this reconciliation. Returns when to reconcile again. */
  finish(): Instant {
    for (const ip of this.#previousStates.keys()) if (!this.#states.has(ip)) this.#failback.forget(ip);
    const deadline = this.#deadline;
    [this.#previousStates, this.#states, this.#deadline] = [this.#states, new Map(), NEVER];
    return deadline;
  }

  /** For `lbctl rebalance`: the next reconciliation releases the VIPs that only wait for their failback delay. */
  skipFailbackDelays(now: Instant): void {
    this.#failback.skipDelays(now);
  }

  damperStatus(ip: Ip, now: Instant): DamperStatus | undefined {
    return this.#failback.damperStatus(ip, now);
  }
}
