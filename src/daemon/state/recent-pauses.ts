import { after, type Instant } from '../../lib/time.ts';

/** What a pause leads to, such as a timeout or a suspicion, shows within this time after it. */
export const RECENT_MS = 10_000;
/** Busy hosts have shorter pauses all the time, and they explain no timeout. */
export const NOTABLE_MS = 500;
/** Overflow: the oldest is forgotten. So many add up to more than NOTABLE_MS. */
const PAUSES_MAX = 256;

/** How long this host was paused lately. A paused host misses answers, which looks like a fault of the network or of other hosts. */
export class RecentPauses {
  readonly #pauses: { readonly from: number; readonly until: Instant }[] = [];

  /** A pause by this host's own clock that ended `now`. Pauses that overlap count once. */
  add(forMs: number, now: Instant): void {
    let from = now - forMs;
    for (
      let last = this.#pauses.at(-1);
      last !== undefined && last.until > from;
      last = this.#pauses.at(-1)
    ) {
      from = Math.min(from, last.from);
      this.#pauses.pop();
    }
    if (this.#pauses.push({ from, until: now }) > PAUSES_MAX) this.#pauses.shift();
  }

  /** The sum of the pauses that ended within RECENT_MS; undefined when it is not notable. */
  totalMs(now: Instant): number | undefined {
    const recent = this.#pauses.filter(({ until }) => now < after(until, RECENT_MS));
    const totalMs = recent.reduce((sum, { from, until }) => sum + until - from, 0);
    return totalMs < NOTABLE_MS ? undefined : Math.round(totalMs);
  }
}
