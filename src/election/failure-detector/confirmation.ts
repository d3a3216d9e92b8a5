import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { WatchTiming } from './watch-timing.ts';

/**
 * After a pause or a cut, others may have taken this host's addresses. It renews none until a peer has answered a
 * heartbeat sent since then, and knows the same claims of this host.
 *
 *   confirmed ──paused, cut off──► asking ──an answer that matches──► confirmed
 *                                    └──an answer that does not──► exchange of states, asked again
 */

/** Least time between two push/pulls while claims differ. */
const EXCHANGE_PAUSE_MS = 100;

export class Confirmation {
  readonly #timing: WatchTiming;
  #asking = false;
  #startedAt: Instant = NEVER;
  /** The first heartbeat whose answer counts. */
  #seq = 0;
  #askAt: Instant = NEVER;
  #exchangeAt: Instant = NEVER;

  constructor(timing: WatchTiming) {
    this.#timing = timing;
  }

  get asking(): boolean {
    return this.#asking;
  }

  /** `seq` is the number of the next heartbeat: answers to earlier ones prove nothing. */
  start(seq: number, now: Instant): void {
    this.#asking = true;
    this.#startedAt = now;
    this.#seq = seq;
    this.#askAt = now;
    this.#exchangeAt = now;
  }

  end(): void {
    this.#asking = false;
    this.#askAt = NEVER;
  }

  /** Whether `seq` was sent since the last start. */
  covers(seq: number): boolean {
    return seq >= this.#seq;
  }

  /** Whether to start a push/pull now, because claims differ. */
  mayExchange(now: Instant): boolean {
    if (now < this.#exchangeAt) return false;
    this.#exchangeAt = after(now, EXCHANGE_PAUSE_MS);
    return true;
  }

  /** Whether to ask now: often at first, then at the pace of the heartbeats. */
  advance(now: Instant): boolean {
    if (!this.#asking || now < this.#askAt) return false;
    const fresh = now - this.#startedAt < this.#timing.isolationMs;
    this.#askAt = after(now, fresh ? this.#timing.everyMs : this.#timing.heartbeatMs);
    return true;
  }

  deadline(): Instant {
    return this.#askAt;
  }
}
