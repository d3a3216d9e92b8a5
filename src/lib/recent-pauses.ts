import { after, type Instant } from './time.ts';

/** How long a stall of this process is remembered. Its effects, such as a timeout or a gossip suspicion, appear within this time. */
export const PAUSE_WINDOW_MS = 10_000;
/** The shortest total stall of this process that is reported. Busy hosts have shorter stalls all the time, without harm. */
export const MIN_REPORTED_PAUSE_MS = 500;
/** The most stalls remembered; the oldest is dropped first. This many already add up to more than `MIN_REPORTED_PAUSE_MS`. */
const MAX_PAUSES = 256;

/** Sums up how long this process was paused recently. A paused host misses replies, which looks like a fault of the network. */
export class RecentPauses {
  readonly #pauses: { readonly from: number; readonly until: Instant }[] = [];

  /** Records a pause that ended at `now`, as measured by this host's clock. Overlapping pauses count once. */
  add(durationMs: number, now: Instant): void {
    let from = now - durationMs;
    for (let last = this.#pauses.at(-1); last && last.until > from; last = this.#pauses.at(-1)) {
      from = Math.min(from, last.from);
      this.#pauses.pop();
    }
    if (this.#pauses.push({ from, until: now }) > MAX_PAUSES) this.#pauses.shift();
  }

  /** The total of the pauses that ended within `PAUSE_WINDOW_MS`; undefined if it is below `MIN_REPORTED_PAUSE_MS`. */
  totalMs(now: Instant): number | undefined {
    const recent = this.#pauses.filter(({ until }) => now < after(until, PAUSE_WINDOW_MS));
    const totalMs = recent.reduce((sum, { from, until }) => sum + until - from, 0);
    return totalMs < MIN_REPORTED_PAUSE_MS ? undefined : Math.round(totalMs);
  }
}
