/** Checks by acks and gateway replies that our packets arrive. A host that cannot send would get no ARP reply, and think any VIP free. */

import type { Instant } from '../../lib/time.ts';

/** The most unanswered probes that are tracked. The oldest is dropped first, because a reply to a later one proves more. */
const MAX_PENDING_PROBES = 16;

export class TwoWayCheck {
  /** The sequence number of our last heartbeat that any peer has acknowledged. */
  #ackedSeq = 0;
  /** The period in which peers' heartbeats arrived but acknowledged none of our newer ones. Pulse packets carry no acks. */
  #unanswered: { readonly since: Instant; repliedUntil: Instant } | undefined;
  /** Unanswered probes, each with its time and the number of the last heartbeat before it. An ack of a later heartbeat answers it. */
  readonly #pendingProbes: { readonly seq: number; readonly at: Instant }[] = [];
  #repliedUntil: Instant;

  constructor(now: Instant) {
    this.#repliedUntil = now;
  }

  /** When the last answered probe was sent. Our packets arrived at least until then. */
  get repliedUntil(): Instant {
    return this.#repliedUntil;
  }

  /** Whether the peers' latest heartbeats have acknowledged none of our newer heartbeats. */
  get isAwaitingAck(): boolean {
    return this.#unanswered !== undefined;
  }

  /** For how long the peers' heartbeats have acknowledged none of our newer heartbeats. */
  get unansweredMs(): number {
    return this.#unanswered === undefined ? 0 : this.#unanswered.repliedUntil - this.#unanswered.since;
  }

  /** Records the start of a check that our packets arrive. An ack of any heartbeat after `sentSeq` completes it. */
  recordProbe(sentSeq: number, now: Instant): void {
    if (this.#pendingProbes.push({ seq: sentSeq, at: now }) > MAX_PENDING_PROBES) this.#pendingProbes.shift();
  }

  /** Handles a peer's ack of our heartbeat `ackSeq`. `sentSeq` is our last heartbeat to any peer, `sentToPeerSeq` to this peer. */
  acknowledged(ackSeq: number, sentSeq: number, sentToPeerSeq: number | undefined, now: Instant): void {
    // Our packets arrive if the ack is new, or is for our last heartbeat to this peer, however old that heartbeat is.
    if (ackSeq <= sentSeq && (ackSeq > this.#ackedSeq || ackSeq === sentToPeerSeq))
      this.#unanswered = undefined;
    else if (this.#unanswered === undefined) this.#unanswered = { since: now, repliedUntil: now };
    else this.#unanswered.repliedUntil = now;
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

  /** Call after this host has stalled, so that the missing acks do not count as packet loss. */
  resumed(): void {
    this.#unanswered = undefined;
  }
}
