import { assert } from '../../lib/assert.ts';
import { after, earliest, type Instant, latest } from '../../lib/time.ts';
import type { SegmentKey } from '../types.ts';
import type { Heartbeat } from '../wire/message.ts';
import { Confirmation } from './confirmation.ts';
import type { DetectorTiming } from './detector-timing.ts';
import type { DetectorEvent, SegmentState } from './detector-types.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import { Isolation } from './isolation.ts';
import type { RingMember } from './ring.ts';
import { TwoWayCheck } from './two-way-check.ts';

/** This host's own health on a segment: whether it receives, whether its packets arrive, and whether its claims are confirmed. */

export type SegmentHealthOptions = {
  readonly key: SegmentKey;
  readonly heartbeatSender: HeartbeatSender;
  readonly timing: DetectorTiming;
  readonly events: DetectorEvent[];
  readonly releasesVips: () => boolean;
  /** Probes the peers on the segment, to learn whether they agree on this host's claims. */
  readonly probePeers: (now: Instant) => void;
};

export class SegmentHealth {
  readonly isolation: Isolation;
  readonly twoWayCheck: TwoWayCheck;
  readonly #confirmation: Confirmation;
  readonly #options: SegmentHealthOptions;
  readonly #timing: DetectorTiming;
  /** Since when no peer's packet has arrived during this confirmation, not counting this host's own stalls. */
  #peersSilentSince: Instant;
  /** Whether a gateway's packet has arrived since `#peersSilentSince`. */
  #hasSeenGateway = false;

  constructor(options: SegmentHealthOptions, now: Instant) {
    this.#options = options;
    this.#timing = options.timing;
    this.isolation = new Isolation(options.timing, now);
    this.twoWayCheck = new TwoWayCheck(now);
    this.#confirmation = new Confirmation(options.timing);
    this.#peersSilentSince = now;
  }

  get state(): SegmentState {
    if (this.isolation.isIsolated) return 'isolated';
    if (this.isolation.isAwaitingFirstPeer) return 'unheard';
    return this.#confirmation.isPending ? 'paused' : 'trusted';
  }

  get isConfirmed(): boolean {
    return !this.isolation.isIsolated && !this.#confirmation.isPending;
  }

  /** Until when this host's packets are known to have arrived; undefined if the segment never had peers. */
  get repliedUntil(): Instant | undefined {
    return this.isolation.hadPeers ? this.twoWayCheck.until : undefined;
  }

  /** Records a packet from a peer or gateway. If it ends an isolation, returns the silence in ms; call `reconnected()` next. */
  recordPacket(isPeer: boolean, now: Instant): number | undefined {
    // Count from the last packet of any peer, because that peer may have died before it could reply.
    if (isPeer) this.#restartSilence(now);
    else this.#hasSeenGateway = true;
    const isFirst = this.state === 'unheard';
    const silentMs = this.isolation.recordPacket(isPeer, now);
    if (isFirst) {
      // Another host may now own VIPs that an earlier process left in the kernel, or that this host claimed before.
      this.#options.events.push({ kind: 'found', segment: this.#options.key });
      this.startConfirmation(0, now);
    }
    return silentMs;
  }

  reconnected(afterMs: number, now: Instant): void {
    const { key, heartbeatSender, events } = this.#options;
    events.push({ kind: 'returned', segment: key, afterMs });
    heartbeatSender.emit({ kind: 'report', report: { kind: 'reconnected', segment: key } });
    this.startConfirmation(0, now);
  }

  reportIsolated(): void {
    const { key, heartbeatSender, events } = this.#options;
    this.#confirmation.end();
    events.push({ kind: 'isolated', segment: key });
    heartbeatSender.emit({ kind: 'report', report: { kind: 'isolated', segment: key } });
  }

  /** The last peer has left gracefully, so silence is normal from now on. */
  lastPeerLeft(): void {
    const { state } = this;
    const wasIsolated = state === 'isolated';
    this.isolation.lastPeerLeft();
    const { key, events } = this.#options;
    if (state === 'unheard') events.push({ kind: 'found', segment: key });
    if (wasIsolated) events.push({ kind: 'returned', segment: key, afterMs: Number.POSITIVE_INFINITY });
    if (wasIsolated || this.#confirmation.isPending) this.#confirm();
  }

  /** This host stalled for `forMs`, by its own clock. */
  resumed(forMs: number, now: Instant): void {
    this.isolation.resumed(now);
    this.twoWayCheck.resumed();
    this.#peersSilentSince = earliest(now, after(this.#peersSilentSince, forMs));
    // Do not restart a running confirmation, or hosts that share a CPU would never finish one. A reply from before the stall is safe,
    // because ARP or NDP probes follow every stall.
    if (this.#confirmation.isPending) {
      // This host may never run long enough at a time for `isolation` to send probes.
      const { key, heartbeatSender } = this.#options;
      if (!this.#hasSeenGateway) heartbeatSender.emit({ kind: 'ask-reference', segment: key });
      this.advance(now);
    } else if (this.isolation.hadPeers && !this.isolation.isIsolated) this.startConfirmation(forMs, now);
  }

  /** A neighbour acknowledged our heartbeat `beat.ackSeq`. `previousAckSeq` is its acknowledgement before that. */
  acknowledged(beat: Heartbeat, previousAckSeq: number, peer: RingMember, now: Instant): void {
    if (!this.#confirmation.covers(beat.ackSeq)) return;
    // The first reply in a confirmation reports the gap that caused it. Only a gap in a later reply is a new stall.
    const isGapReported = !this.#confirmation.covers(previousAckSeq);
    if (beat.gapMs <= this.#timing.isolationMs || isGapReported) return this.#onReply(beat, peer, now);
    this.#options.heartbeatSender.emit({
      kind: 'report',
      report: { kind: 'paused', forMs: beat.gapMs, by: beat.from },
    });
    this.startConfirmation(beat.gapMs, now);
  }

  /** A host that is not a neighbour acknowledged our heartbeat `beat.ackSeq`. */
  acknowledgedByNonNeighbour(beat: Heartbeat, peer: RingMember | undefined, now: Instant): void {
    const { ackSeq } = beat;
    if (ackSeq === 0 || ackSeq > this.#options.heartbeatSender.seq || !this.#confirmation.covers(ackSeq))
      return;
    this.#onReply(beat, peer, now);
  }

  /** Starts a confirmation of this host's claims. Do not call while isolated: no peer could reply. */
  startConfirmation(forMs: number, now: Instant): void {
    const { key, heartbeatSender, events } = this.#options;
    if (!this.#confirmation.isPending) events.push({ kind: 'unconfirmed', segment: key, forMs });
    this.#confirmation.start(heartbeatSender.seq + 1, now);
    this.#restartSilence(now);
    this.advance(now);
  }

  /** A peer acknowledged a heartbeat that was sent since the confirmation began. */
  #onReply(beat: Heartbeat, peer: RingMember | undefined, now: Instant): void {
    if (!this.#confirmation.isPending) return;
    if (beat.claimsMatch) return this.#confirm();
    if (peer !== undefined && this.#confirmation.mayExchange(now))
      this.#options.heartbeatSender.emit({ kind: 'exchange', with: peer.to });
  }

  #confirm(): void {
    this.#confirmation.end();
    this.#options.events.push({ kind: 'confirmed', segment: this.#options.key });
  }

  advance(now: Instant): void {
    if (!this.#confirmation.advance(now)) return;
    if (this.#hasNoPeerLeft(now)) this.#confirm();
    else this.#options.probePeers(now);
  }

  /** True if a gateway replies but no peer does, so no host is left that could have conflicting claims. */
  #hasNoPeerLeft(now: Instant): boolean {
    const { detectionMs, isolationMs } = this.#timing;
    const silentMs = now - this.#peersSilentSince;
    if (this.#hasSeenGateway) return silentMs >= detectionMs;
    // A host that keeps its VIPs would renew them once it is isolated, but each stall restarts the isolation timer.
    return !this.#options.releasesVips() && silentMs >= Math.max(detectionMs, isolationMs);
  }

  #restartSilence(now: Instant): void {
    // A pulse packet may be reported after later events.
    this.#peersSilentSince = latest(this.#peersSilentSince, now);
    this.#hasSeenGateway = false;
  }

  /** `isPulsing`: a neighbour's pulse packets arrive. The native pulse code reports their loss, so no isolation timer is needed until then. */
  deadline(isPulsing: boolean): Instant {
    const { isolation } = this;
    const isolatedAt = isPulsing && !isolation.isIsolated ? isolation.probingDeadline : isolation.deadline();
    return earliest(isolatedAt, this.#confirmation.deadline());
  }

  checkInvariants(): void {
    const { key } = this.#options;
    assert(!(this.isolation.isIsolated && this.#confirmation.isPending), `isolated and asking on ${key}`);
  }
}
