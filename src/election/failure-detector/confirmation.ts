import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { WatchTiming } from './watch-timing.ts';

/**
 * After a stall or isolation, this host's VIPs may have failed over. It renews none until a peer acknowledges a new heartbeat and
 * agrees on our claims.
 *
 *   confirmed ──stall, isolation──► pending ──matching reply──► confirmed
 *                                     └──other reply──► push/pull, then probe again
 */

/** Minimum interval between push/pulls while the claims differ. */
const EXCHANGE_PAUSE_MS = 100;

export class Confirmation {
  readonly #timing: WatchTiming;
  #asking = false;
  #startedAt: Instant = NEVER;
  /** The first heartbeat whose acknowledgement counts. */
  #seq = 0;
  #askAt: Instant = NEVER;
  #exchangeAt: Instant = NEVER;

  constructor(timing: WatchTiming) {
    this.#timing = timing;
  }

  get asking(): boolean {
    return this.#asking;
  }

  /** `seq` is the next heartbeat's number: acknowledgements of earlier ones prove nothing. */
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

  /** Whether heartbeat `seq` was sent since the last `start()`. */
  covers(seq: number): boolean {
    return seq >= this.#seq;
  }

  /** Rate-limits the push/pulls that differing claims cause. */
  mayExchange(now: Instant): boolean {
    if (now < this.#exchangeAt) return false;
    this.#exchangeAt = after(now, EXCHANGE_PAUSE_MS);
    return true;
  }

  /** Returns whether to probe the peers now: often at first, then at the heartbeat interval. */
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
