/**
 * Delays the withdrawal of a VIP that node selectors move to another host, so that routers learn the new path first. Applies to VIPs
 * without an election: routed VIPs, and all VIPs of a host without gossip. Pure.
 */

import { Failback } from '../../election/ownership/failback.ts';
import type { DamperStatus } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';

export type WithdrawalInputs = {
  /** Why this host should release the VIP. `reluctant` means a lower priority, as in a drain; that release is not delayed. */
  readonly ineligibility: 'not-selected' | 'not-preferred' | 'reluctant' | undefined;
  readonly isHeld: boolean;
  /** Whether the VIP's next host has yet to confirm that it serves the VIP. Also true while Node labels are unknown. */
  readonly awaitsSuccessor: boolean;
  /** Whether another host matches the VIP's preferred node selectors better than this one. Drained hosts do not count. */
  readonly hasPreferredHost: boolean;
};

export class DelayedWithdrawals {
  readonly #failback = new Failback();
  /** For each VIP of the current reconciliation, whether this host has released it to a preferred host. */
  #isReleasedByVip = new Map<Ip, boolean>();
  #wasReleasedByVip: ReadonlyMap<Ip, boolean> = new Map();
  #deadline: Instant = NEVER;

  /** Whether this host keeps serving a VIP that it should release. Call for each VIP with node selectors, then call `finish()`. */
  keepsServing(
    ip: Ip,
    { ineligibility, isHeld, awaitsSuccessor, hasPreferredHost }: WithdrawalInputs,
    now: Instant,
  ): boolean {
    const wasReleased = this.#isReleasedByVip.get(ip) ?? this.#wasReleasedByVip.get(ip) ?? false;
    this.#isReleasedByVip.set(ip, ineligibility === 'not-preferred' && !isHeld);
    if (wasReleased && ineligibility === undefined && hasPreferredHost) this.#failback.recordFailure(ip, now);
    if (ineligibility === undefined || ineligibility === 'reluctant' || !isHeld || awaitsSuccessor) {
      this.#failback.reset(ip);
      return ineligibility !== undefined && isHeld && awaitsSuccessor;
    }
    const releaseAt =
      ineligibility === 'not-selected'
        ? this.#failback.withdrawAt(ip, now)
        : this.#failback.failbackAt(ip, 'any', now);
    if (now < releaseAt) this.#deadline = earliest(this.#deadline, releaseAt);
    else this.#isReleasedByVip.set(ip, ineligibility === 'not-preferred');
    return now < releaseAt;
  }

  /** Forgets the VIPs that were not passed to `keepsServing()` in this reconciliation. Returns when to reconcile again. */
  finish(): Instant {
    for (const ip of this.#wasReleasedByVip.keys())
      if (!this.#isReleasedByVip.has(ip)) this.#failback.forget(ip);
    const deadline = this.#deadline;
    [this.#wasReleasedByVip, this.#isReleasedByVip, this.#deadline] = [
      this.#isReleasedByVip,
      new Map(),
      NEVER,
    ];
    return deadline;
  }

  damperStatus(ip: Ip, now: Instant): DamperStatus | undefined {
    return this.#failback.damperStatus(ip, now);
  }
}
