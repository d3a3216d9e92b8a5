/**
 * lbd reads the response to a batch of netlink requests in the next turn of the event loop, so it sends one batch per turn. If every turn
 * is long, that is too slow to renew thousands of VIPs before their deadline, however little CPU time the renewals need. So after several
 * long turns in a row, batches follow each other within one turn, for as long as the other work has taken.
 */

import { after, type Instant, instant } from '../../lib/time.ts';

/** A turn that takes this long is a stall anyway, with the default timers. */
export const LONG_TURN_MS = 50;
/** A single long turn must not delay the next one too. */
export const LONG_TURNS_IN_A_ROW = 3;
export const MAX_CATCH_UP_MS = 500;

export class CatchUp {
  #lastWaitsMs: readonly number[] = [];
  #until = instant(0);

  /** Whether to read the next response at once. */
  isActive(now: Instant): boolean {
    return now < this.#until;
  }

  /** Records how long a response has waited for the event loop. */
  onWaited(waitMs: number, now: Instant): void {
    this.#lastWaitsMs = [...this.#lastWaitsMs, waitMs].slice(-LONG_TURNS_IN_A_ROW);
    const turnMs = Math.min(...this.#lastWaitsMs);
    if (this.#lastWaitsMs.length === LONG_TURNS_IN_A_ROW && turnMs >= LONG_TURN_MS)
      this.#until = after(now, Math.min(turnMs, MAX_CATCH_UP_MS));
  }
}
