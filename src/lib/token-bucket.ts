import { after, type Instant, instant } from './time.ts';

/** Added to the token count before rounding down, so that floating-point errors cannot make a whole token go missing. */
const ROUNDING_TOLERANCE = 1e-4;

/** A token bucket rate limiter: `perSecond` tokens on average, and at most `burst` at once. */
export class TokenBucket {
  readonly #perSecond: number;
  readonly #burst: number;
  #tokens: number;
  #lastRefillAt: Instant | undefined;

  constructor(perSecond: number, burst: number) {
    this.#perSecond = perSecond;
    this.#burst = burst;
    this.#tokens = burst;
  }

  /** Refills the bucket and returns the number of whole tokens. */
  available(now: Instant): number {
    if (this.#lastRefillAt !== undefined && now > this.#lastRefillAt) {
      const newTokens = ((now - this.#lastRefillAt) * this.#perSecond) / 1000;
      this.#tokens = Math.min(this.#burst, this.#tokens + newTokens);
    }
    this.#lastRefillAt = now;
    return Math.floor(this.#tokens + ROUNDING_TOLERANCE);
  }

  /** Takes up to `count` tokens and returns how many it took. */
  take(count: number, now: Instant): number {
    const granted = Math.min(count, this.available(now));
    this.#tokens = Math.max(0, this.#tokens - granted);
    return granted;
  }

  /** Takes `count` tokens and returns true, or takes none if there are too few. */
  takeAll(count: number, now: Instant): boolean {
    return this.available(now) >= count && this.take(count, now) === count;
  }

  /** When `count` tokens (at most the burst) will be available; 0 for an unused bucket, which is full. */
  readyAt(count: number): Instant {
    if (this.#lastRefillAt === undefined) return instant(0);
    const missing = Math.min(count, this.#burst) - this.#tokens;
    return missing <= 0 ? this.#lastRefillAt : after(this.#lastRefillAt, (missing * 1000) / this.#perSecond);
  }
}
