import { after, type Instant, instant } from '../../lib/time.ts';

/** The most keys that the rate limiter remembers. Beyond it, the oldest key is forgotten, and so may be allowed too early. */
const MAX_KEYS = 1_024;

/** Allows each key once per `intervalMs`, and all keys together `perSecond` times a second. */
export class KeyedRateLimit<K> {
  readonly #intervalMs: number;
  readonly #perSecond: number;
  readonly #allowedAt = new Map<K, Instant>();
  #windowEndsAt: Instant = instant(Number.NEGATIVE_INFINITY);
  #countInWindow = 0;

  constructor(intervalMs: number, perSecond: number) {
    this.#intervalMs = intervalMs;
    this.#perSecond = perSecond;
  }

  allows(key: K, now: Instant): boolean {
    const lastAllowedAt = this.#allowedAt.get(key);
    if (lastAllowedAt !== undefined && now < after(lastAllowedAt, this.#intervalMs)) return false;
    if (now >= this.#windowEndsAt) {
      this.#windowEndsAt = after(now, 1_000);
      this.#countInWindow = 0;
    }
    if (this.#countInWindow >= this.#perSecond) return false;
    this.#countInWindow += 1;
    this.#allowedAt.delete(key);
    this.#allowedAt.set(key, now);
    if (this.#allowedAt.size > MAX_KEYS) this.#forgetOldest();
    return true;
  }

  #forgetOldest(): void {
    const oldest = this.#allowedAt.keys().next();
    if (oldest.done !== true) this.#allowedAt.delete(oldest.value);
  }
}
