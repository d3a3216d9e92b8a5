import { assert } from '../../lib/assert.ts';
import { after, earliest, type Instant, NEVER, skipStall } from '../../lib/time.ts';
import type { MemberFailure, PulseKey, SegmentKey } from '../types.ts';
import { type AdvertisedLifetime, predictedExpiry } from '../wire/lifetime.ts';
import type { Farewell } from '../wire/message.ts';
import type { PeerView } from './detector-types.ts';
import type { RingMember } from './ring.ts';

/**
 * Failure detection state for one neighbour on one segment. A neighbour cannot fail before its first heartbeat: it may not know us yet.
 *
 *   quiet ──directProbeAfterMs──► probing ──indirectProbeAfterMs──► probing-indirectly ──no reply──► failed
 *     ▲ ◄──any packet from it───────┘ ◄──or a relayed ack─────────────────┘                           │
 *     └──────────────────────────────────a heartbeat from it──────────────────────────────────────────┘
 */
export type SessionPhase = 'quiet' | 'probing' | 'probing-indirectly' | 'failed';

/**
 * The state of the TCP connection to a neighbour. After it closes, this host verifies whether the neighbour's lbd still runs.
 *
 *   closed ──open──► opening ──opened──► open ──fin, rst──► verifying ──opened, or it answers──► open, closed
 *     ▲ ◄──────────────┘ failed                                 └──refused, or VERIFY_TIMEOUT_MS──► failed
 */
export type WatchState = 'closed' | 'opening' | 'open' | 'verifying';

/** The longest wait for a neighbour that announced a restart. Then it is probed, and can be declared failed as usual. */
const MAX_RESTART_WAIT_MS = 300;
/** How far heartbeat sequence numbers can go back through reordering. A larger step back means that the sender has restarted. */
const MAX_SEQ_REORDERING = 64;

type SentHeartbeat = { readonly seq: number; readonly at: Instant };

export class NeighbourSession {
  readonly member: RingMember;
  incarnation: number;
  phase: SessionPhase = 'quiet';
  hasHeartbeat = false;
  /** When the neighbour was last seen, directly or through another member. Moved forward when this host stalls or stops probing. */
  lastSeenAt: Instant;
  udpSeenAt: Instant;
  /** The start of the current gap in the neighbour's packets: its last direct packet, or the end of this host's stall. */
  #gapStartedAt: Instant;
  #longestGapMs = 0;
  /** When to probe the neighbour next; NEVER while it is healthy (`quiet`). */
  probeAt: Instant = NEVER;
  indirectSince: Instant = NEVER;
  indirectRounds = 0;
  pingSeq = 0;

  /** The sequence number of the neighbour's last heartbeat. */
  peerSeq = 0;
  gapMs = 0;
  #lastSentSeq = 0;
  ackedSeq = 0;
  /** A heartbeat sent to the neighbour, sampled once per `maxDelayMs`. The sample before it must have arrived by now. */
  #recentHeartbeat: SentHeartbeat;
  #olderHeartbeat: SentHeartbeat;
  readonly #maxDelayMs: number;
  peerClaimsDigest: number | undefined;
  /** The hash of all VIP claims that the neighbour knows, from its last heartbeat. */
  peerTableDigest: number | undefined;
  #advertisedLifetime: AdvertisedLifetime;
  /** Whether the neighbour keeps renewing the kernel lifetime of VIPs. False if it has none, or has announced its exit. */
  #isRenewingVips = false;
  /** When the neighbour's last direct packet arrived. A stall of this host does not reset it. */
  #lastPacketAt: Instant;
  isolatedSince: Instant | undefined;

  /** The sequence number of our last heartbeat that requested an immediate reply, to measure the round trip. */
  urgentSeq = 0;
  urgentSentAt: Instant;
  rttMs: number | undefined;

  connection: WatchState = 'closed';
  openAt: Instant;
  verifyUntil: Instant = NEVER;
  verifySeq = 0;
  /** Until this time the neighbour also gets heartbeats over TCP, because it reported that our UDP packets are lost. */
  tcpUntil: Instant;
  udpLost = false;

  pulseKey: PulseKey | undefined;
  /** When to request the neighbour's key for pulse (liveness) packets again, while none of its pulse packets arrive. */
  keyRequestAt: Instant;
  /** Whether the neighbour's pulse (liveness) packets arrive. If so, no timer is needed: the native addon reports when they stop. */
  receivesPulses = false;

  failure: MemberFailure | undefined;
  vouchedAt: Instant | undefined;
  /** The neighbour announced a restart or stop, so it is not probed before this time. */
  restartUntil: Instant | undefined;

  /** `maxDelayMs`: the longest time that a heartbeat takes to reach a live neighbour. */
  constructor(member: RingMember, maxDelayMs: number, openAt: Instant, now: Instant) {
    this.member = member;
    this.#maxDelayMs = maxDelayMs;
    this.#recentHeartbeat = this.#olderHeartbeat = { seq: 0, at: now };
    this.incarnation = member.incarnation;
    this.lastSeenAt = now;
    this.udpSeenAt = now;
    this.#gapStartedAt = now;
    this.#lastPacketAt = now;
    this.#advertisedLifetime = { endsAt: NEVER, at: now };
    this.urgentSentAt = now;
    this.tcpUntil = now;
    this.openAt = openAt;
    this.keyRequestAt = now;
  }

  /** When the neighbour's VIPs expire in its kernel, assuming that it renewed them on schedule until its last packet. */
  get lifetimeEndsAt(): Instant {
    if (!this.#isRenewingVips) return this.#advertisedLifetime.endsAt;
    return predictedExpiry(this.#lastPacketAt, this.#advertisedLifetime, this.member.lifetimeMs);
  }

  /** Records how long the neighbour's VIPs stay in its kernel without renewal: undefined if permanent, 0 if it has no VIPs. */
  recordLifetime(leftMs: number | undefined, now: Instant): void {
    this.#advertisedLifetime = { endsAt: after(now, leftMs ?? NEVER), at: now };
    this.#isRenewingVips = leftMs !== 0;
  }

  /** Whether the neighbour needs no frequent heartbeats: its pulse packets arrive, and it is neither being probed nor restarting. */
  isIdle(now: Instant): boolean {
    const { hasHeartbeat, phase, restartUntil, connection, member, tcpUntil } = this;
    const isHealthy = hasHeartbeat && member.isAlive && phase === 'quiet' && restartUntil === undefined;
    return isHealthy && this.receivesPulses && connection !== 'verifying' && now >= tcpUntil;
  }

  /** When to open the TCP connection to the neighbour; NEVER if there is one, or if the neighbour is unresponsive. */
  get connectAt(): Instant {
    return this.connection === 'closed' && this.hasHeartbeat && this.phase !== 'failed' ? this.openAt : NEVER;
  }

  get sentSeq(): number {
    return this.#lastSentSeq;
  }

  recordSent(seq: number, now: Instant): void {
    this.#lastSentSeq = seq;
    if (now - this.#recentHeartbeat.at < this.#maxDelayMs) return;
    this.#olderHeartbeat = this.#recentHeartbeat;
    this.#recentHeartbeat = { seq, at: now };
  }

  /**
   * Whether a received heartbeat was delayed in the network, and so does not prove that its sender is alive. A delayed heartbeat
   * fails to acknowledge one of ours that must have arrived by now. An `ackSeq` of 0 just means a new process or neighbour.
   */
  isHeartbeatDelayed(ackSeq: number, now: Instant): boolean {
    const { seq } =
      now - this.#recentHeartbeat.at >= this.#maxDelayMs ? this.#recentHeartbeat : this.#olderHeartbeat;
    return ackSeq > 0 && ackSeq < seq;
  }

  /** Whether the neighbour's heartbeat `seq` is its newest, and not a duplicate or one that arrived out of order. */
  isNewSeq(seq: number): boolean {
    return seq > this.peerSeq || this.peerSeq - seq > MAX_SEQ_REORDERING;
  }

  recordPacket(now: Instant): void {
    const gapMs = now - this.#gapStartedAt;
    if (gapMs > this.#longestGapMs) this.#longestGapMs = gapMs;
    this.#gapStartedAt = now;
    this.#lastPacketAt = now;
    this.lastSeenAt = now;
    this.member.lastSeenAt = now;
    if (this.phase !== 'quiet' && this.phase !== 'failed') this.stopProbing(now);
  }

  /** Records that the neighbour's pulse (liveness) packets arrived until `at`. Returns the longest gap between its packets, in ms. */
  recordPulse(at: Instant, gapMs: number): number {
    if (at > this.#lastPacketAt) this.#lastPacketAt = at;
    if (at > this.udpSeenAt) {
      this.udpSeenAt = at;
      this.udpLost = false;
    }
    if (at <= this.#gapStartedAt) return 0;
    const silentMs = Math.min(gapMs, at - this.#gapStartedAt);
    if (silentMs > this.#longestGapMs) this.#longestGapMs = silentMs;
    this.#gapStartedAt = at;
    this.recordPacket(at);
    return silentMs;
  }

  /** Returns and resets the longest gap in the neighbour's packets since its previous heartbeat; 0 at its first heartbeat. */
  takeLongestGap(): number {
    const gapMs = this.hasHeartbeat ? this.#longestGapMs : 0;
    this.#longestGapMs = 0;
    return gapMs;
  }

  /** Records that the neighbour announced a restart or stop, so that its silence is not taken for a failure at once. */
  recordFarewell({ why, lifetimeLeftMs }: Farewell, takeoverFloorMs: number, now: Instant): void {
    this.recordLifetime(lifetimeLeftMs, now);
    this.#isRenewingVips = false;
    // Shorten the wait for the restart if the neighbour's VIPs expire soon. Its standbys must start probing before that expiry.
    const remainingMs = lifetimeLeftMs ?? Number.POSITIVE_INFINITY;
    const restartWaitMs = Math.min(MAX_RESTART_WAIT_MS, Math.max(0, remainingMs - takeoverFloorMs));
    this.restartUntil = why === 'leaving' ? NEVER : after(now, restartWaitMs);
    if (this.phase !== 'failed') this.stopProbing(now);
  }

  /** Stops probing the neighbour, and restarts the timeout for its next packet. */
  stopProbing(now: Instant): void {
    this.lastSeenAt = now;
    this.phase = 'quiet';
    this.probeAt = NEVER;
    this.indirectSince = NEVER;
    this.indirectRounds = 0;
  }

  /** Call after this host has stalled. The stall does not count as the neighbour's silence, but the silence and the probes before it do. */
  resumed(forMs: number, now: Instant): void {
    this.#gapStartedAt = now;
    this.udpSeenAt = now;
    this.lastSeenAt = skipStall(this.lastSeenAt, forMs, now);
    if (this.isolatedSince !== undefined) this.isolatedSince = skipStall(this.isolatedSince, forMs, now);
  }

  /** Call after this host was isolated. Restarts the timeouts, because the missing packets are not the neighbour's fault. */
  reconnected(now: Instant): void {
    this.#gapStartedAt = now;
    this.udpSeenAt = now;
    this.isolatedSince = undefined;
    if (this.phase !== 'failed') this.stopProbing(now);
  }

  /** Restarts the timeouts, and keeps the neighbour from being declared failed until it has sent another heartbeat. */
  awaitHeartbeat(now: Instant): void {
    this.reconnected(now);
    this.hasHeartbeat = false;
  }

  recordRtt(sampleMs: number): void {
    const smoothedMs = this.rttMs;
    // Smooth only increases of the round-trip time. A large sample may just mean that the reply was lost and a later heartbeat acked.
    this.rttMs =
      smoothedMs === undefined || sampleMs < smoothedMs ? sampleMs : smoothedMs + (sampleMs - smoothedMs) / 8;
  }

  /** When this neighbour next needs a probe or a TCP connection attempt. Probing starts after `directProbeAfterMs` of silence. */
  deadline(directProbeAfterMs: number): Instant {
    let at = earliest(this.verifyUntil, this.connectAt);
    if (this.phase === 'quiet' && this.receivesPulses && this.restartUntil === undefined) return at;
    if (this.phase !== 'quiet') at = this.probeAt < at ? this.probeAt : at;
    else if (this.restartUntil !== undefined) at = this.restartUntil < at ? this.restartUntil : at;
    else if (this.hasHeartbeat) {
      const directProbeAt = after(this.lastSeenAt, directProbeAfterMs);
      if (directProbeAt < at) at = directProbeAt;
    }
    return at;
  }
}

/** The neighbour as `lbctl members` shows it. */
export function viewSession(session: NeighbourSession, segment: SegmentKey): PeerView {
  return {
    name: session.member.name,
    segment,
    rttMs: session.rttMs,
    lastSeenAt: session.lastSeenAt,
    armed: session.hasHeartbeat,
    connected: session.connection === 'open',
    udpLost: session.udpLost,
    isExcused: session.restartUntil !== undefined,
    failure: session.failure,
  };
}

export function checkSession({ phase, failure, member }: NeighbourSession): void {
  const hasFailed = phase === 'failed';
  assert(hasFailed === (failure !== undefined) && hasFailed === member.hasFailed, `${member.name}: ${phase}`);
}
