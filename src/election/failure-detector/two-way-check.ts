/** Verifies by acks and gateway replies that this host can send. Otherwise its ARP probes get no reply, and every VIP looks free. */

import type { Instant } from '../../lib/time.ts';

/** The most unanswered probes that are tracked. The oldest is dropped first, because a reply to a later one proves more. */
const MAX_PENDING_PROBES = 16;

export class TwoWayCheck {
  /** The sequence number of our last heartbeat that any peer has acknowledged. */
  #highestAckedSeq = 0;
  /** The period during which peers sent heartbeats but acknowledged none of our new ones. Pulse packets do not count: they have no acks. */
  #unackedSpan: { readonly since: Instant; repliedUntil: Instant } | undefined;
  /** Our unanswered probes. Each has its time and our last heartbeat number then. An ack of any later heartbeat answers the probe. */
  readonly #pendingProbes: { readonly seq: number; readonly at: Instant }[] = [];
  #repliedUntil: Instant;

  constructor(now: Instant) {
    this.#repliedUntil = now;
  }

  /** When the last answered probe was sent. Our packets arrived at least until then. */
  get repliedUntil(): Instant {
    return this.#repliedUntil;
  }

  /** Whether peers have stopped acknowledging our new heartbeats, although their own heartbeats arrive. */
  get isAwaitingAck(): boolean {
    return this.#unackedSpan !== undefined;
  }

  /** For how long peers have sent heartbeats without acknowledging our new ones. */
  get unansweredMs(): number {
    return this.#unackedSpan === undefined ? 0 : this.#unackedSpan.repliedUntil - this.#unackedSpan.since;
  }

  /** Records that this host has sent a probe to test its link. An ack of any heartbeat after `sentSeq` counts as the reply. */
  recordProbe(sentSeq: number, now: Instant): void {
    if (this.#pendingProbes.push({ seq: sentSeq, at: now }) > MAX_PENDING_PROBES) this.#pendingProbes.shift();
  }

  /** Handles a peer's ack of our heartbeat `ackSeq`. `sentSeq` is our last heartbeat to any peer, `sentToPeerSeq` to this peer. */
  acknowledged(ackSeq: number, sentSeq: number, sentToPeerSeq: number | undefined, now: Instant): void {
    // Two kinds of ack prove that our packets arrive: one for a newer heartbeat, and one for our last heartbeat to this peer.
    if (ackSeq <= sentSeq && (ackSeq > this.#highestAckedSeq || ackSeq === sentToPeerSeq))
      this.#unackedSpan = undefined;
    else if (this.#unackedSpan === undefined) this.#unackedSpan = { since: now, repliedUntil: now };
    else this.#unackedSpan.repliedUntil = now;
    if (ackSeq > sentSeq) return;
    if (ackSeq <= this.#highestAckedSeq) return;
    this.#highestAckedSeq = ackSeq;
    const probes = this.#pendingProbes;
    for (let first = probes[0]; first !== undefined && first.seq < ackSeq; first = probes[0]) {
      this.#repliedUntil = first.at;
      probes.shift();
    }
  }

  recordGatewayReply(now: Instant): void {
    this.#repliedUntil = now;
    this.#unackedSpan = undefined;
  }

  /** Call after this host has stalled, so that the missing acks do not count as packet loss. */
  resumed(): void {
    this.#unackedSpan = undefined;
  }
}
