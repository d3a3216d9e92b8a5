import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { Endpoint } from '../types.ts';

/** The most pings that this host relays at a time. Further ping-requests are ignored; their senders use other relays too. */
export const MAX_RELAYED_PINGS = 256;

export type Requester = { readonly to: Endpoint; readonly seq: number };

type Relay = Requester & { readonly dueAt: Instant };

/** Tracks the pings that this host sends on behalf of other members (SWIM ping-requests), until they are acked or expire. */
export class IndirectProbes {
  /** Relayed pings that await an ack, by our sequence number. Ordered by `dueAt`, because entries are only appended. */
  readonly #awaitingAck = new Map<number, Relay>();
  readonly #nacked = new Map<number, Relay>();

  /** Tracks a relayed ping; returns false if there are too many. Without an ack by `nackAt`, the requester gets a nack. */
  add(ownSeq: number, requester: Requester, nackAt: Instant): boolean {
    if (this.#awaitingAck.size >= MAX_RELAYED_PINGS) return false;
    this.#awaitingAck.set(ownSeq, { ...requester, dueAt: nackAt });
    return true;
  }

  /** Handles the ack of a relayed ping. Returns the member to forward it to, if any. */
  acked(ownSeq: number): Requester | undefined {
    const relay = this.#awaitingAck.get(ownSeq) ?? this.#nacked.get(ownSeq);
    this.#awaitingAck.delete(ownSeq);
    this.#nacked.delete(ownSeq);
    return relay;
  }

  deadline(): Instant {
    const first = this.#awaitingAck.values().next();
    return first.done === true ? NEVER : first.value.dueAt;
  }

  /** Returns the next member whose ping-request timed out and needs a nack, if any. A late ack is still forwarded for `keepMs`. */
  takeOverdue(now: Instant, keepMs: number): Requester | undefined {
    for (const [seq, relay] of this.#nacked) {
      if (relay.dueAt > now) break;
      this.#nacked.delete(seq);
    }
    const first = this.#awaitingAck.entries().next();
    if (first.done === true || first.value[1].dueAt > now) return undefined;
    const [seq, relay] = first.value;
    this.#awaitingAck.delete(seq);
    if (this.#nacked.size < MAX_RELAYED_PINGS) this.#nacked.set(seq, { ...relay, dueAt: after(now, keepMs) });
    return relay;
  }
}
