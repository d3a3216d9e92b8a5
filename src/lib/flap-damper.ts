import { type Instant, NEVER } from './time.ts';

/** Delays are in the caller's unit: milliseconds, or passed checks. */
export type DamperPolicy = {
  readonly firstDelay: number;
  readonly factor: number;
  readonly maxDelay: number;
  /** Flaps expire once the subject has been stable this long. */
  readonly expiryMs: number;
  /** Flaps expire only after more than `expiryMs`. */
  readonly isExpiryExclusive?: boolean;
};

/** A damper that currently delays a VIP, as `lbctl explain` shows it. */
export type DamperStatus = {
  readonly kind: 'silent-vip' | 'kube-proxy' | 'health-check' | 'failback';
  readonly flaps: number;
  readonly remainingMs: number;
  /** Checks that must still pass in a row. `remainingMs` then assumes that they all do. */
  readonly remainingPasses?: number;
};

/** Flap damping: each flap multiplies a delay, up to a maximum, and a stable period resets it. The caller applies the delay. */
export class FlapDamper {
  readonly #policy: DamperPolicy;
  flaps = 0;
  #isSaturated = false;
  /** When the stable period began; NEVER while the fault lasts. */
  stableSince: Instant = NEVER;

  constructor(policy: DamperPolicy) {
    this.#policy = policy;
  }

  /** The delay that the flaps so far have caused; 0 without any. */
  get delay(): number {
    return this.flaps === 0 ? 0 : this.#delayAfter(this.flaps);
  }

  /** The delay that one more flap would cause. */
  get nextDelay(): number {
    return this.#delayAfter(this.flaps + 1);
  }

  /** Counts a flap. `isSevere`: the delay jumps to the maximum. */
  recordFlap(isSevere = false): void {
    this.flaps += 1;
    this.#isSaturated ||= isSevere;
  }

  hasExpired(now: Instant): boolean {
    const { expiryMs, isExpiryExclusive } = this.#policy;
    return isExpiryExclusive ? now - this.stableSince > expiryMs : now - this.stableSince >= expiryMs;
  }

  resetIfExpired(now: Instant): void {
    if (this.hasExpired(now)) [this.flaps, this.#isSaturated] = [0, false];
  }

  #delayAfter(flaps: number): number {
    const { firstDelay, factor, maxDelay } = this.#policy;
    return this.#isSaturated ? maxDelay : Math.min(maxDelay, firstDelay * factor ** (flaps - 1));
  }
}
