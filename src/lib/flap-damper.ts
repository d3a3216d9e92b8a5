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
