import type { Instant } from '../../lib/time.ts';

/**
 * Whether others on one segment hear this host. An answer is a heartbeat that acknowledges one of this host's, or a reply of a
 * reference. A mute host hears others, but nobody answers it: all others seem to have died, and every address seems to be free.
 */

/** When full, the oldest question is dropped: an answer to a later one says more. */
const QUESTION_LIMIT = 16;

export class TwoWayCheck {
  /** The last heartbeat of this host that anybody has acknowledged. */
  #seq = 0;
  /** The first and the last heartbeat of others since any of them answered. Pulses do not count: they cannot answer. */
  #unanswered: { readonly since: Instant; until: Instant } | undefined;
  /** Questions without an answer: this host's last heartbeat before each, and when it was asked. */
  readonly #questions: { readonly seq: number; readonly at: Instant }[] = [];
  #until: Instant;

  constructor(now: Instant) {
    this.#until = now;
  }

  /** When this host sent the last question that was answered: others heard it until then, at least. */
  get until(): Instant {
    return this.#until;
  }

  /** Whether others have sent heartbeats that answer nothing, and nobody has answered since. */
  get isWaiting(): boolean {
    return this.#unanswered !== undefined;
  }

  /** For how long others have sent heartbeats that answer nothing. */
  get unansweredMs(): number {
    return this.#unanswered === undefined ? 0 : this.#unanswered.until - this.#unanswered.since;
  }

  /** This host asks somebody now; `sentSeq` is its last heartbeat before that. */
  ask(sentSeq: number, now: Instant): void {
    if (this.#questions.push({ seq: sentSeq, at: now }) > QUESTION_LIMIT) this.#questions.shift();
  }

  /** A heartbeat acknowledged `ackSeq`. `sentSeq` is this host's last heartbeat to anybody, `toIt` the last to that sender. */
  acknowledged(ackSeq: number, sentSeq: number, toIt: number | undefined, now: Instant): void {
    // A sender that has acknowledged the last heartbeat to it has missed nothing, however long ago that was.
    if (ackSeq <= sentSeq && (ackSeq > this.#seq || ackSeq === toIt)) this.#unanswered = undefined;
    else if (this.#unanswered === undefined) this.#unanswered = { since: now, until: now };
    else this.#unanswered.until = now;
    if (ackSeq > sentSeq) return;
    if (ackSeq <= this.#seq) return;
    this.#seq = ackSeq;
    const questions = this.#questions;
    for (let first = questions[0]; first !== undefined && first.seq < ackSeq; first = questions[0]) {
      this.#until = first.at;
      questions.shift();
    }
  }

  byReference(now: Instant): void {
    this.#until = now;
    this.#unanswered = undefined;
  }

  /** This host was paused. */
  woke(): void {
    this.#unanswered = undefined;
  }
}
