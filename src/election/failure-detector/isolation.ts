/**
 * Detects that this host receives nothing on a segment, from any peer or reference address (such as a gateway).
 *
 *   alone ──first peer──► receiving ──silence──► probing ──isolationMs──► isolated
 *                            ▲ ◄──any packet───────┘                       │  ▲
 *                            ├──────────────any packet─────────────────────┘  │
 *                         unheard ──────────firstPeerTimeoutMs────────────────┘
 *
 * alone: there has never been a peer, so silence is normal. unheard: peers are expected but none was seen, so this host probes its gateways.
 */

import { after, earliest, type Instant, NEVER, skipStall } from '../../lib/time.ts';
import { type DetectorTiming, MIN_ISOLATION_ROUNDS } from './detector-timing.ts';

/** How often a host that has not seen any peer yet probes its gateways. */
const GATEWAY_PROBE_INTERVAL_MS = 200;

export class Isolation {
  readonly #timing: DetectorTiming;
  #lastSeenAt: Instant;
  /** When this host last received a packet in the subnet; undefined if unknown. A stall of this host does not reset it. */
  #lastPacketAt: Instant | undefined;
  #hadPeers = false;
  #isIsolated = false;
  /** Since when this host has waited for its first peer in the subnet. Stays set if the wait times out and ends in isolation. */
  #awaitingPeerSince: Instant | undefined;
  #gatewayProbeAt: Instant = NEVER;
  #nextProbeAt: Instant = NEVER;
  #probeRounds = 0;
  /** Whether a late timer has postponed declaring this host isolated. That is allowed only once until a packet arrives. */
  #isPostponed = false;
  #extraProbeAt: Instant = NEVER;

  constructor(timing: DetectorTiming, now: Instant) {
    this.#timing = timing;
    this.#lastSeenAt = now;
    this.#lastPacketAt = now;
  }

  get isIsolated(): boolean {
    return this.#isIsolated;
  }

  get isAwaitingFirstPeer(): boolean {
    return this.#awaitingPeerSince !== undefined;
  }

  get hadPeers(): boolean {
    return this.#hadPeers;
  }

  get lastSeenAt(): Instant {
    return this.#lastSeenAt;
  }

  /** Records a received packet. If it ends an isolation, returns how long this host received nothing, in ms; infinite if unknown. */
  recordPacket(isFromPeer: boolean, now: Instant): number | undefined {
    const silentMs = this.#lastPacketAt === undefined ? Number.POSITIVE_INFINITY : now - this.#lastPacketAt;
    this.#lastSeenAt = now;
    this.#lastPacketAt = now;
    this.#awaitingPeerSince = undefined;
    if (isFromPeer) this.#hadPeers = true;
    if (this.#probeRounds > 0) this.#stopProbing();
    if (!this.#isIsolated) return undefined;
    this.#isIsolated = false;
    return silentMs;
  }

  /** Marks this host as isolated at once, without probing, as when its NIC has had no carrier. */
  enterIsolation(): void {
    this.#hadPeers = true;
    this.#isIsolated = true;
    this.#lastPacketAt = undefined;
  }

  /** Starts waiting for a first peer. This host probes its gateways until a packet arrives or `firstPeerTimeoutMs` has passed. */
  expectPeers(now: Instant): void {
    this.#awaitingPeerSince = now;
    this.#gatewayProbeAt = now;
  }

  /** Call after this host has stalled. Extends the isolation timeout, because the host could not probe meanwhile. */
  resumed(forMs: number, now: Instant): void {
    if (!this.#isIsolated) this.#lastSeenAt = skipStall(this.#lastSeenAt, forMs, now);
  }

  /** Call when the last peer has left the subnet. From now on, receiving nothing does not mean isolation. */
  lastPeerLeft(): void {
    this.#awaitingPeerSince = undefined;
    this.#hadPeers = false;
    this.#isIsolated = false;
  }

  /** Schedules one extra round of probes for peers (`probe-lost`) at `at`, if this host is still isolated then. */
  scheduleExtraProbe(at: Instant): void {
    this.#extraProbeAt = at;
  }

  /** Returns which probes are due, or `isolated` once when the isolation begins. */
  advance(now: Instant): 'probe-all' | 'isolated' | 'probe-lost' | 'probe-gateways' | undefined {
    if (this.#isIsolated) {
      if (now < this.#extraProbeAt) return undefined;
      this.#extraProbeAt = NEVER;
      return 'probe-lost';
    }
    if (this.#awaitingPeerSince !== undefined) {
      if (now < this.#gatewayProbeAt) return undefined;
      this.#gatewayProbeAt = after(now, GATEWAY_PROBE_INTERVAL_MS);
      if (now - this.#awaitingPeerSince < this.#timing.firstPeerTimeoutMs) return 'probe-gateways';
      this.enterIsolation();
      return 'isolated';
    }
    if (!this.#hadPeers) return undefined;
    if (this.#probeRounds === 0 && now < this.deadline()) return undefined;
    // A late timer may mean that a reply is queued in a socket. Probe for one more round, so that the sockets are read first.
    const isLate = now >= after(this.#nextProbeAt, this.#timing.probeEveryMs);
    const isTimedOut = now >= this.#isolationDueAt && this.#probeRounds >= MIN_ISOLATION_ROUNDS;
    if (isTimedOut && (this.#isPostponed || !isLate)) {
      this.#isIsolated = true;
      this.#stopProbing();
      return 'isolated';
    }
    if (isTimedOut) this.#isPostponed = true;
    if (this.#probeRounds > 0 && now < this.#nextProbeAt) return undefined;
    this.#probeRounds += 1;
    this.#nextProbeAt = after(now, this.#timing.probeEveryMs);
    return 'probe-all';
  }

  /** The next timer while this host probes for isolation or waits for its first peer; otherwise NEVER. */
  get probingDeadline(): Instant {
    return this.#probeRounds === 0 && this.#awaitingPeerSince === undefined ? NEVER : this.deadline();
  }

  deadline(): Instant {
    if (this.#isIsolated) return this.#extraProbeAt;
    if (this.#awaitingPeerSince !== undefined) return this.#gatewayProbeAt;
    if (!this.#hadPeers) return NEVER;
    if (this.#probeRounds === 0) return after(this.#lastSeenAt, this.#timing.isolationProbeAfterMs);
    return this.#probeRounds >= MIN_ISOLATION_ROUNDS
      ? earliest(this.#isolationDueAt, this.#nextProbeAt)
      : this.#nextProbeAt;
  }

  /** When this host will declare itself isolated if no packet arrives. It must also have sent MIN_ISOLATION_ROUNDS rounds of probes. */
  get #isolationDueAt(): Instant {
    return this.#isPostponed ? this.#nextProbeAt : after(this.#lastSeenAt, this.#timing.isolationMs);
  }

  #stopProbing(): void {
    this.#probeRounds = 0;
    this.#nextProbeAt = NEVER;
    this.#isPostponed = false;
  }
}
