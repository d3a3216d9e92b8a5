import { assert } from '../../lib/assert.ts';
import { after, earliest, type Instant, latest } from '../../lib/time.ts';
import type { SegmentKey } from '../types.ts';
import type { Heartbeat } from '../wire/message.ts';
import { Confirmation } from './confirmation.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import { Isolation } from './isolation.ts';
import type { RingMember } from './ring.ts';
import { TwoWayCheck } from './two-way-check.ts';
import type { WatchTiming } from './watch-timing.ts';
import type { SegmentState, WatchEvent } from './watch-types.ts';

/**
 * This host's own health on one segment, which it checks before it judges others: whether it hears somebody (`isolation.ts`),
 * whether somebody hears it (`two-way-check.ts`), and whether its own claims are still confirmed (`confirmation.ts`).
 */

export type SegmentHealthOptions = {
  readonly key: SegmentKey;
  readonly heartbeatSender: HeartbeatSender;
  readonly timing: WatchTiming;
  readonly events: WatchEvent[];
  /** Whether an isolated host releases its addresses. */
  readonly releases: () => boolean;
  /** Asks peers on the segment whether they know the same claims of this host. */
  readonly ask: (now: Instant) => void;
};

export class SegmentHealth {
  readonly isolation: Isolation;
  readonly answers: TwoWayCheck;
  readonly #confirmation: Confirmation;
  readonly #options: SegmentHealthOptions;
  readonly #timing: WatchTiming;
  /** Since when no peer was heard in this confirmation. Pauses of this host do not count: it reads no packets then. */
  #peersSilentSince: Instant;
  /** Whether a reference was heard during that silence. */
  #isReferenceHeard = false;

  constructor(options: SegmentHealthOptions, now: Instant) {
    this.#options = options;
    this.#timing = options.timing;
    this.isolation = new Isolation(options.timing, now);
    this.answers = new TwoWayCheck(now);
    this.#confirmation = new Confirmation(options.timing);
    this.#peersSilentSince = now;
  }

  get state(): SegmentState {
    if (this.isolation.isolated) return 'isolated';
    if (this.isolation.isNeverHeard) return 'unheard';
    return this.#confirmation.asking ? 'paused' : 'trusted';
  }

  get isConfirmed(): boolean {
    return !this.isolation.isolated && !this.#confirmation.asking;
  }

  /** Until when others are known to have heard this host; undefined where it never had peers. */
  get answeredUntil(): Instant | undefined {
    return this.isolation.hadPeers ? this.answers.until : undefined;
  }

  // --- hearing ------------------------------------------------------------------------------------------------

  /** This host heard a peer or a reference. If that ends an isolation, returns how long it heard nobody; call `returned()` next. */
  heard(isPeer: boolean, now: Instant): number | undefined {
    // Count from the last packet of any peer: it may have died before it could answer.
    if (isPeer) this.#restartSilence(now);
    else this.#isReferenceHeard = true;
    const isFirst = this.state === 'unheard';
    const silentMs = this.isolation.heard(isPeer, now);
    if (isFirst) {
      // Another host may own by now what an earlier process left in the kernel, or what this host claimed before.
      this.#options.events.push({ kind: 'found', segment: this.#options.key });
      this.doubt(0, now);
    }
    return silentMs;
  }

  returned(afterMs: number, now: Instant): void {
    const { key, heartbeatSender, events } = this.#options;
    events.push({ kind: 'returned', segment: key, afterMs });
    heartbeatSender.push({ kind: 'report', report: { kind: 'reconnected', segment: key } });
    this.doubt(0, now);
  }

  isolated(): void {
    const { key, heartbeatSender, events } = this.#options;
    this.#confirmation.end();
    events.push({ kind: 'isolated', segment: key });
    heartbeatSender.push({ kind: 'report', report: { kind: 'isolated', segment: key } });
  }

  /** The last peer has left by itself: silence is normal from now on. */
  leftAlone(): void {
    const { state } = this;
    const was = state === 'isolated';
    this.isolation.leftAlone();
    const { key, events } = this.#options;
    if (state === 'unheard') events.push({ kind: 'found', segment: key });
    if (was) events.push({ kind: 'returned', segment: key, afterMs: Number.POSITIVE_INFINITY });
    if (was || this.#confirmation.asking) this.#confirm();
  }

  // --- claims of this host ------------------------------------------------------------------------------------

  /** This host was paused for `forMs`, by its own clock. */
  woke(forMs: number, now: Instant): void {
    this.isolation.woke(now);
    this.answers.woke();
    this.#peersSilentSince = earliest(now, after(this.#peersSilentSince, forMs));
    // If each pause restarted a running confirmation, hosts that get the CPU in turns would never finish one. An answer from
    // before this pause is safe: the ARP or NDP probes that follow every pause decide.
    if (this.#confirmation.asking) {
      // This host may never run long enough at a time for `isolation` to ask.
      const { key, heartbeatSender } = this.#options;
      if (!this.#isReferenceHeard) heartbeatSender.push({ kind: 'ask-reference', segment: key });
      this.advance(now);
    } else if (this.isolation.hadPeers && !this.isolation.isolated) this.doubt(forMs, now);
  }

  /** A neighbour acknowledged this host's heartbeat `beat.ackSeq`; until now it had acknowledged `knownSeq`. */
  acknowledged(beat: Heartbeat, knownSeq: number, peer: RingMember, now: Instant): void {
    if (!this.#confirmation.covers(beat.ackSeq)) return;
    // The first answer in a confirmation reports the gap that led to it. Only a gap in a later answer is a new pause.
    const isKnown = !this.#confirmation.covers(knownSeq);
    if (beat.gapMs <= this.#timing.isolationMs || isKnown) return this.#answered(beat, peer, now);
    this.#options.heartbeatSender.push({
      kind: 'report',
      report: { kind: 'paused', forMs: beat.gapMs, by: beat.from },
    });
    this.doubt(beat.gapMs, now);
  }

  /** The same from a host that is no neighbour. */
  acknowledgedByStranger(beat: Heartbeat, peer: RingMember | undefined, now: Instant): void {
    const { ackSeq } = beat;
    if (ackSeq === 0 || ackSeq > this.#options.heartbeatSender.seq || !this.#confirmation.covers(ackSeq))
      return;
    this.#answered(beat, peer, now);
  }

  /** Starts a confirmation of this host's claims. Not for an isolated host: nobody can answer it. */
  doubt(forMs: number, now: Instant): void {
    const { key, heartbeatSender, events } = this.#options;
    if (!this.#confirmation.asking) events.push({ kind: 'unconfirmed', segment: key, forMs });
    this.#confirmation.start(heartbeatSender.seq + 1, now);
    this.#restartSilence(now);
    this.advance(now);
  }

  /** A peer answered what was sent since the confirmation began. */
  #answered(beat: Heartbeat, peer: RingMember | undefined, now: Instant): void {
    if (!this.#confirmation.asking) return;
    if (beat.claimsMatch) return this.#confirm();
    if (peer !== undefined && this.#confirmation.mayExchange(now))
      this.#options.heartbeatSender.push({ kind: 'exchange', with: peer.to });
  }

  #confirm(): void {
    this.#confirmation.end();
    this.#options.events.push({ kind: 'confirmed', segment: this.#options.key });
  }

  advance(now: Instant): void {
    if (!this.#confirmation.advance(now)) return;
    if (this.#isNobodyLeft(now)) this.#confirm();
    else this.#options.ask(now);
  }

  /** A reference answers, but no peer is heard any more: nobody is left that could know other claims. */
  #isNobodyLeft(now: Instant): boolean {
    const { verdictMs, isolationMs } = this.#timing;
    const silentMs = now - this.#peersSilentSince;
    if (this.#isReferenceHeard) return silentMs >= verdictMs;
    // A host that keeps its addresses would renew them once it is isolated, but each pause restarts that timer.
    return !this.#options.releases() && silentMs >= Math.max(verdictMs, isolationMs);
  }

  #restartSilence(now: Instant): void {
    // A pulse may be reported after later events.
    this.#peersSilentSince = latest(this.#peersSilentSince, now);
    this.#isReferenceHeard = false;
  }

  /**
   * `isPulsing`: this host hears the pulse of a neighbour. The pulse listener reports when the last pulse ends, so no
   * timer for isolation is needed before that.
   */
  deadline(isPulsing: boolean): Instant {
    const { isolation } = this;
    const isolatedAt = isPulsing && !isolation.isolated ? isolation.askedAt : isolation.deadline();
    return earliest(isolatedAt, this.#confirmation.deadline());
  }

  checkInvariants(): void {
    const { key } = this.#options;
    assert(!(this.isolation.isolated && this.#confirmation.asking), `isolated and asking on ${key}`);
  }
}
