/**
 * After a stall or isolation, this host's VIPs may have failed over. It renews none until a peer confirms its claims: the peer
 * acknowledges a new heartbeat, and agrees on which VIPs this host owns.
 *
 *   confirmed ──stall, isolation──► pending ──matching reply──► confirmed
 *                                     └──other reply──► push/pull, then probe again
 */

import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { DetectorTiming } from './detector-timing.ts';

/** Minimum interval between full state exchanges with a peer that disagrees on which VIPs this host owns. */
const MIN_EXCHANGE_INTERVAL_MS = 100;

export class ClaimConfirmation {
  readonly #timing: DetectorTiming;
  #isPending = false;
  #startedAt: Instant = NEVER;
  /** The sequence number of the first heartbeat whose acknowledgement can confirm this host's claims. */
  #firstValidSeq = 0;
  #nextProbeAt: Instant = NEVER;
  #nextExchangeAt: Instant = NEVER;

  constructor(timing: DetectorTiming) {
    this.#timing = timing;
  }

  get isPending(): boolean {
    return this.#isPending;
  }

  /** Starts waiting for a peer to confirm which VIPs we own. Only acks from heartbeat `seq` on count: older ones may predate the stall. */
  start(seq: number, now: Instant): void {
    this.#isPending = true;
    this.#startedAt = now;
    this.#firstValidSeq = seq;
    this.#nextProbeAt = now;
    this.#nextExchangeAt = now;
  }

  end(): void {
    this.#isPending = false;
    this.#nextProbeAt = NEVER;
  }

  isSentSinceStart(seq: number): boolean {
    return seq >= this.#firstValidSeq;
  }

  /** Rate-limits full state exchanges with peers that disagree on which VIPs we own. Returns true if one may start now. */
  tryStartExchange(now: Instant): boolean {
    if (now < this.#nextExchangeAt) return false;
    this.#nextExchangeAt = after(now, MIN_EXCHANGE_INTERVAL_MS);
    return true;
  }

  /** Returns true when it is time to probe the peers again, to confirm which VIPs we own. Probes start fast, then slow down. */
  advance(now: Instant): boolean {
    if (!this.#isPending || now < this.#nextProbeAt) return false;
    const isRecent = now - this.#startedAt < this.#timing.isolationMs;
    this.#nextProbeAt = after(now, isRecent ? this.#timing.probeEveryMs : this.#timing.heartbeatMs);
    return true;
  }

  deadline(): Instant {
    return this.#nextProbeAt;
  }
}
