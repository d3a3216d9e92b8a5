import type { Instant } from '../../lib/time.ts';

/** Checks by acks and gateway replies that our packets arrive. To a host that can only receive, every VIP would seem free. */

/** Overflow: the oldest probe is dropped, because a reply to a later one proves more. */
const MAX_PENDING_PROBES = 16;

export class TwoWayCheck {
  /** Our last heartbeat that any peer has acknowledged. */
  #ackedSeq = 0;
  /** The span in which peers' heartbeats have acknowledged nothing new. Pulse packets carry no acknowledgement and do not count. */
  #unanswered: { readonly since: Instant; until: Instant } | undefined;
  /** Unanswered probes: the last heartbeat sent before each, and its time. */
  readonly #pendingProbes: { readonly seq: number; readonly at: Instant }[] = [];
  #repliedUntil: Instant;

  constructor(now: Instant) {
    this.#repliedUntil = now;
  }

  /** When the last answered probe was sent. Our packets arrived at least until then. */
  get until(): Instant {
    return this.#repliedUntil;
  }

  /** Whether the peers' latest heartbeats have acknowledged nothing new. */
  get isWaiting(): boolean {
    return this.#unanswered !== undefined;
  }

  /** How long the peers' heartbeats have acknowledged nothing new. */
  get unansweredMs(): number {
    return this.#unanswered === undefined ? 0 : this.#unanswered.until - this.#unanswered.since;
  }

  /** Records a probe. `sentSeq` is the last heartbeat sent before it. */
  recordProbe(sentSeq: number, now: Instant): void {
    if (this.#pendingProbes.push({ seq: sentSeq, at: now }) > MAX_PENDING_PROBES) this.#pendingProbes.shift();
  }

  /** A heartbeat acknowledged `ackSeq`. `sentSeq` is our last heartbeat to any peer, `sentToPeerSeq` the last to that sender. */
  acknowledged(ackSeq: number, sentSeq: number, sentToPeerSeq: number | undefined, now: Instant): void {
    // A sender that has acknowledged our last heartbeat to it has missed nothing, however old that heartbeat is.
    if (ackSeq <= sentSeq && (ackSeq > this.#ackedSeq || ackSeq === sentToPeerSeq))
      this.#unanswered = undefined;
    else if (this.#unanswered === undefined) this.#unanswered = { since: now, until: now };
    else this.#unanswered.until = now;
    if (ackSeq > sentSeq) return;
    if (ackSeq <= this.#ackedSeq) return;
    this.#ackedSeq = ackSeq;
    const probes = this.#pendingProbes;
    for (let first = probes[0]; first !== undefined && first.seq < ackSeq; first = probes[0]) {
      this.#repliedUntil = first.at;
      probes.shift();
    }
  }

  recordGatewayReply(now: Instant): void {
    this.#repliedUntil = now;
    this.#unanswered = undefined;
  }

  /** Call after this host has stalled. */
  resumed(): void {
    this.#unanswered = undefined;
  }
}
