import { after, type Instant } from '../../lib/time.ts';

/** A watch counts as stable despite interruptions shorter than this. Proxies close idle watches, and lbd reopens them at once. */
const TOLERATED_BREAK_MS = 5_000;

/** Tracks since when a watch has worked without a significant interruption. Pure. */
export class WatchStability {
  #steadySince: Instant | undefined;
  /** The start of the current interruption. */
  #brokenSince: Instant | undefined;

  /** Records whether the watch works now. Call this after each state change; repeating the same `isHealthy` has no effect. */
  record(isHealthy: boolean, now: Instant): void {
    if (!isHealthy) this.#brokenSince ??= now;
    else {
      if (this.#steadySince === undefined || this.#isBroken(now)) this.#steadySince = now;
      this.#brokenSince = undefined;
    }
  }

  /** Returns since when the watch has been stable, or undefined during a significant interruption. */
  since(now: Instant): Instant | undefined {
    return this.#isBroken(now) ? undefined : this.#steadySince;
  }

  #isBroken(now: Instant): boolean {
    return this.#brokenSince !== undefined && now >= after(this.#brokenSince, TOLERATED_BREAK_MS);
  }
}
