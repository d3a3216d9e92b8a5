/** This host's own health in a subnet: whether it receives, whether its packets arrive, and whether peers agree on its VIP claims. */

import { assert } from '../../lib/assert.ts';
import { earliest, type Instant, latest, skipStall } from '../../lib/time.ts';
import type { SegmentKey } from '../types.ts';
import type { Heartbeat } from '../wire/message.ts';
import { ClaimConfirmation } from './confirmation.ts';
import type { DetectorTiming } from './detector-timing.ts';
import type { DetectorEvent, SegmentState } from './detector-types.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import { Isolation } from './isolation.ts';
import type { RingMember } from './ring.ts';
import { TwoWayCheck } from './two-way-check.ts';

export type SegmentHealthOptions = {
  readonly key: SegmentKey;
  readonly heartbeatSender: HeartbeatSender;
  readonly timing: DetectorTiming;
  readonly events: DetectorEvent[];
  readonly releasesVips: () => boolean;
  /** Probes the peers in the subnet, to learn whether they agree on which VIPs this host owns. */
  readonly probePeers: (now: Instant) => void;
  readonly onConfirmed: (now: Instant) => void;
};

export class SegmentHealth {
  readonly isolation: Isolation;
  readonly twoWayCheck: TwoWayCheck;
  readonly #confirmation: ClaimConfirmation;
  readonly #options: SegmentHealthOptions;
  readonly #timing: DetectorTiming;
  /** When a peer that can receive last sent a packet, moved forward by this host's own stalls. Used to conclude that none is left. */
  #peersSilentSince: Instant;
  /** Whether a gateway has sent a packet since the last packet from a peer. */
  #hasSeenGateway = false;
  #wasOnlyStalled = false;
  /** Whether the last heartbeat came from a peer that receives nothing. Such a peer can neither confirm our claims nor take over. */
  #isPeerIsolated = false;

  constructor(options: SegmentHealthOptions, now: Instant) {
    this.#options = options;
    this.#timing = options.timing;
    this.isolation = new Isolation(options.timing, now);
    this.twoWayCheck = new TwoWayCheck(now);
    this.#confirmation = new ClaimConfirmation(options.timing);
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

  get mayRenew(): boolean {
    const { state } = this;
    return state === 'trusted' || (state === 'isolated' && !this.#options.releasesVips());
  }

  /** Whether this host last stopped renewing only because it stalled. Nothing then suggests that its earlier probes were lost. */
  get wasOnlyStalled(): boolean {
    return this.#wasOnlyStalled;
  }

  get isPeerIsolated(): boolean {
    return this.#isPeerIsolated;
  }

  /** Until when this host's packets are known to have reached other machines; undefined if the subnet never had peers. */
  get repliedUntil(): Instant | undefined {
    return this.isolation.hadPeers ? this.twoWayCheck.repliedUntil : undefined;
  }

  /** Call first for each heartbeat. `sentToPeerSeq` is our last heartbeat to its sender, if that is a neighbour. */
  recordHeartbeat(beat: Heartbeat, sentToPeerSeq: number | undefined, isTcp: boolean, now: Instant): void {
    const { heartbeatSender, releasesVips } = this.#options;
    this.twoWayCheck.acknowledged(beat.ackSeq, heartbeatSender.seq, sentToPeerSeq, now);
    if (isTcp) return;
    // Hosts that keep their VIPs never set `isolated`. But while isolated, they request a reply with every UDP heartbeat.
    this.#isPeerIsolated = this.twoWayCheck.isAwaitingAck && (releasesVips() ? beat.isolated : beat.urgent);
  }

  /** Records a packet from a peer or gateway. If the packet ends an isolation, returns the isolation's length in ms. */
  recordPacket(isPeer: boolean, now: Instant): number | undefined {
    // Time the peers' silence from their last packet, so that this host stops waiting for a peer that dies before confirming our VIPs.
    if (!isPeer) this.#hasSeenGateway = true;
    else if (!this.#isPeerIsolated) this.#resetPeerSilence(now);
    const isFirstPacket = this.state === 'unheard';
    const silentMs = this.isolation.recordPacket(isPeer, now);
    if (isFirstPacket) {
      // This is the first packet in the subnet. A peer must confirm which VIPs we own, because they may have moved to another host.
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
    this.#wasOnlyStalled = false;
    events.push({ kind: 'isolated', segment: key });
    heartbeatSender.emit({ kind: 'report', report: { kind: 'isolated', segment: key } });
  }

  /** Call when the last peer has left gracefully. Ends any isolation, and any wait for a peer to confirm this host's claims. */
  lastPeerLeft(): void {
    const { state } = this;
    const wasIsolated = state === 'isolated';
    this.isolation.lastPeerLeft();
    const { key, events } = this.#options;
    if (state === 'unheard') events.push({ kind: 'found', segment: key });
    if (wasIsolated) events.push({ kind: 'returned', segment: key, afterMs: Number.POSITIVE_INFINITY });
    if (wasIsolated || this.#confirmation.isPending) this.#confirmClaims();
  }

  /** Call when this host's own clock shows that it stalled for `forMs`. A peer must then confirm its claims. */
  resumed(forMs: number, now: Instant): void {
    const wasRenewing = this.mayRenew;
    this.isolation.resumed(forMs, now);
    this.twoWayCheck.resumed();
    this.#peersSilentSince = skipStall(this.#peersSilentSince, forMs, now);
    // A confirmation of our VIP ownership is already pending. Do not restart it: hosts that share a CPU stall often, and would never
    // finish. A reply from before the stall is safe, because ARP or NDP probes follow every stall.
    if (this.#confirmation.isPending) {
      // Probe the gateways now: on a host that keeps stalling, the timer that normally does so may never fire.
      const { key, heartbeatSender } = this.#options;
      if (!this.#hasSeenGateway) heartbeatSender.emit({ kind: 'ask-reference', segment: key });
    } else if (this.isolation.hadPeers && !this.isolation.isIsolated) this.startConfirmation(forMs, now);
    if (wasRenewing) this.#wasOnlyStalled = true;
  }

  /** Handles a neighbour's ack of our heartbeat. The ack may confirm which VIPs we own, or reveal that this host stalled. */
  acknowledged(beat: Heartbeat, previousAckSeq: number, peer: RingMember, now: Instant): void {
    if (!this.#confirmation.isSentSinceStart(beat.ackSeq)) return;
    // Avoid counting a stall twice: the neighbour's first ack after a known stall reports that same gap in our packets.
    const isKnownStall = !this.#confirmation.isSentSinceStart(previousAckSeq);
    if (beat.gapMs <= this.#timing.isolationMs || isKnownStall) return this.#onReply(beat, peer, now);
    this.#options.heartbeatSender.emit({
      kind: 'report',
      report: { kind: 'paused', forMs: beat.gapMs, by: beat.from },
    });
    this.startConfirmation(beat.gapMs, now);
  }

  /** Handles a heartbeat ack from a member that this host does not monitor. After a stall, it can confirm that this host still owns its VIPs. */
  acknowledgedByNonNeighbour(beat: Heartbeat, peer: RingMember | undefined, now: Instant): void {
    const { ackSeq } = beat;
    if (
      ackSeq === 0 ||
      ackSeq > this.#options.heartbeatSender.seq ||
      !this.#confirmation.isSentSinceStart(ackSeq)
    )
      return;
    this.#onReply(beat, peer, now);
  }

  /** Stops renewing VIPs until a peer confirms this host's claims. Do not call while isolated: no peer could reply. */
  startConfirmation(forMs: number, now: Instant): void {
    const { key, heartbeatSender, events } = this.#options;
    if (!this.#confirmation.isPending) events.push({ kind: 'unconfirmed', segment: key, forMs });
    this.#confirmation.start(heartbeatSender.seq + 1, now);
    this.#wasOnlyStalled = false;
    this.#resetPeerSilence(now);
    this.advance(now);
  }

  /** Handles a peer's ack of a new heartbeat. Confirms our claims if the peer agrees, and otherwise exchanges full state with it. */
  #onReply(beat: Heartbeat, peer: RingMember | undefined, now: Instant): void {
    if (!this.#confirmation.isPending) return;
    if (beat.claimsMatch) {
      this.#confirmClaims();
      return this.#options.onConfirmed(now);
    }
    if (peer !== undefined && this.#confirmation.tryStartExchange(now))
      this.#options.heartbeatSender.emit({ kind: 'exchange', with: peer.to });
  }

  #confirmClaims(): void {
    this.#confirmation.end();
    this.#options.events.push({ kind: 'confirmed', segment: this.#options.key });
  }

  advance(now: Instant): void {
    if (!this.#confirmation.advance(now)) return;
    if (!this.#hasNoPeerLeft(now)) return this.#options.probePeers(now);
    this.#confirmClaims();
    this.#options.onConfirmed(now);
  }

  /** Whether all peers seem to be gone: a gateway replies, but no peer does. This host then stops waiting for a peer's confirmation. */
  #hasNoPeerLeft(now: Instant): boolean {
    const { detectionMs, isolationMs } = this.#timing;
    const silentMs = now - this.#peersSilentSince;
    if (this.#hasSeenGateway) return silentMs >= detectionMs;
    // A host set to keep its VIPs when isolated needs no gateway reply.
    return !this.#options.releasesVips() && silentMs >= Math.max(detectionMs, isolationMs);
  }

  #resetPeerSilence(now: Instant): void {
    // Never move this time back: the native addon may report a pulse packet after later events.
    this.#peersSilentSince = latest(this.#peersSilentSince, now);
    this.#hasSeenGateway = false;
  }

  /** The next timer. While pulse packets arrive (`isPulsing`), the native addon reports their loss, so no isolation timer is needed. */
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
