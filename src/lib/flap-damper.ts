/**
 * Flap damping for all mechanisms that react to a repeated failure. Each has its policy beside its code:
 *
 *   what grows                                                  policy                    in
 *   the delay before a silent VIP moves again                   SILENT_VIP_MOVE_DAMPING   election/ownership/silent-vips.ts
 *   the failback delay after the preferred host has failed      FAILBACK_DAMPING          election/ownership/failback.ts
 *   how long a host must pass the forwarding test               RECOVERY_DAMPING          daemon/evidence/forwarding-test/verdict.ts
 *   how long a recovered port must fail the Service probe       REPEAT_DAMPING            features/service-probe/checks.ts
 *   the pause between probes on behalf of an unprobeable port   DETOUR_DAMPING            features/service-probe/port-records.ts
 *   the failed tests before a flapping pod is avoided           DAMPING                   features/dead-nodes/silent-pods.ts
 *   the passed checks that kube-proxy needs                     READINESS_DAMPING         kube/health-checks.ts
 *   the timeout of an [[address]]'s check                       CHECK_TIMEOUT_DAMPING     health-checks/check-state.ts
 */

import { type Instant, NEVER } from './time.ts';

/** How a flap damper's delay grows and when it resets. Delays are in the caller's unit: ms, or a number of successful health checks. */
export type DamperPolicy = {
  readonly firstDelay: number;
  readonly factor: number;
  readonly maxDelay: number;
  /** The flap count is reset after this long without a fault. */
  readonly expiryMs: number;
  /** If true, the flap count is reset only after more than `expiryMs`, not at exactly `expiryMs`. */
  readonly isExpiryExclusive?: boolean;
};

/** A flap damping delay that currently applies to a VIP, as `lbctl explain` shows it. */
export type DamperStatus = {
  readonly kind: 'silent-vip' | 'kube-proxy' | 'health-check' | 'failback';
  readonly flaps: number;
  readonly remainingMs: number;
  /** How many more health checks must pass in a row before the delay ends. `remainingMs` assumes that they all do. */
  readonly remainingPasses?: number;
};

/** Flap damping: each flap multiplies a delay, up to a maximum, and a stable period resets it. The caller applies the delay. */
export class FlapDamper {
  readonly #policy: DamperPolicy;
  flaps = 0;
  #isAtMaxDelay = false;
  /** When the last fault ended; `NEVER` while it lasts. The caller sets this. */
  stableSince: Instant = NEVER;

  constructor(policy: DamperPolicy) {
    this.#policy = policy;
  }

  /** The delay to apply for the flaps counted so far; 0 if there are none. */
  get delay(): number {
    return this.flaps === 0 ? 0 : this.#delayAfter(this.flaps);
  }

  get nextDelay(): number {
    return this.#delayAfter(this.flaps + 1);
  }

  /** Counts a flap, which lengthens the delay. With `isSevere`, the delay jumps to the maximum. */
  recordFlap(isSevere = false): void {
    this.flaps += 1;
    this.#isAtMaxDelay ||= isSevere;
  }

  hasExpired(now: Instant): boolean {
    const { expiryMs, isExpiryExclusive } = this.#policy;
    return isExpiryExclusive ? now - this.stableSince > expiryMs : now - this.stableSince >= expiryMs;
  }

  resetIfExpired(now: Instant): void {
    if (this.hasExpired(now)) [this.flaps, this.#isAtMaxDelay] = [0, false];
  }

  #delayAfter(flaps: number): number {
    const { firstDelay, factor, maxDelay } = this.#policy;
    return this.#isAtMaxDelay ? maxDelay : Math.min(maxDelay, firstDelay * factor ** (flaps - 1));
  }
}
