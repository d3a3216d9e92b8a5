import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { DetectorTiming } from './detector-timing.ts';

/**
 * After a stall or isolation, this host's VIPs may have failed over. It renews none until a peer acknowledges a new heartbeat and
 * agrees on our claims.
 *
 *   confirmed ──stall, isolation──► pending ──matching reply──► confirmed
 *                                     └──other reply──► push/pull, then probe again
 */

/** Minimum interval between push/pulls while the claims differ. */
const MIN_EXCHANGE_INTERVAL_MS = 100;

export class Confirmation {
  readonly #timing: DetectorTiming;
  #isPending = false;
  #startedAt: Instant = NEVER;
  /** The first heartbeat whose acknowledgement counts. */
  #firstSeq = 0;
  #probeAt: Instant = NEVER;
  #exchangeAt: Instant = NEVER;

  constructor(timing: DetectorTiming) {
    this.#timing = timing;
  }

  get isPending(): boolean {
    return this.#isPending;
  }

  /** `seq` is the next heartbeat's number: acknowledgements of earlier ones prove nothing. */
  start(seq: number, now: Instant): void {
    this.#isPending = true;
    this.#startedAt = now;
    this.#firstSeq = seq;
    this.#probeAt = now;
    this.#exchangeAt = now;
  }

  end(): void {
    this.#isPending = false;
    this.#probeAt = NEVER;
  }

  /** Whether heartbeat `seq` was sent since the last `start()`. */
  covers(seq: number): boolean {
    return seq >= this.#firstSeq;
  }

  /** Rate-limits the push/pulls that differing claims cause. */
  mayExchange(now: Instant): boolean {
    if (now < this.#exchangeAt) return false;
    this.#exchangeAt = after(now, MIN_EXCHANGE_INTERVAL_MS);
    return true;
  }

  /** Returns whether to probe the peers now: often at first, then at the heartbeat interval. */
  advance(now: Instant): boolean {
    if (!this.#isPending || now < this.#probeAt) return false;
    const isRecent = now - this.#startedAt < this.#timing.isolationMs;
    this.#probeAt = after(now, isRecent ? this.#timing.probeEveryMs : this.#timing.heartbeatMs);
    return true;
  }

  deadline(): Instant {
    return this.#probeAt;
  }
}
