import { assert } from '../../lib/assert.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { PulseKey, SegmentKey, Silence } from '../types.ts';
import { type AdvertisedLifetime, lifetimeEndBy } from '../wire/lifetime.ts';
import type { Farewell } from '../wire/message.ts';
import type { RingMember } from './ring.ts';
import type { PeerView } from './watch-types.ts';

/**
 * Failure detection state for one neighbour on one segment. A neighbour cannot fail before its first heartbeat: it may not know us yet.
 *
 *   quiet ──directProbeAfterMs──► probing ──indirectProbeAfterMs──► probing-indirectly ──no reply──► failed
 *     ▲ ◄──any packet from it───────┘ ◄──or a relayed ack─────────────────┘                           │
 *     └──────────────────────────────────a heartbeat from it──────────────────────────────────────────┘
 */
export type SessionPhase = 'quiet' | 'probing' | 'probing-indirectly' | 'failed';

/**
 *   closed ──open──► opening ──opened──► open ──fin, rst──► verifying ──opened, or it answers──► open, closed
 *     ▲ ◄──────────────┘ failed                                 └──refused, or VERIFY_MS──► failed
 */
export type Connection = 'closed' | 'opening' | 'open' | 'verifying';

/** The longest planned restart. After it, this host probes the neighbour, and the standbys send ARP or NDP probes. */
const RESTART_MS = 300;
/** How far heartbeats may be reordered. An older sequence number means that the sender has restarted. */
const REORDER_LIMIT = 64;

type Sent = { readonly seq: number; readonly at: Instant };

export class NeighbourSession {
  readonly member: RingMember;
  incarnation: number;
  phase: SessionPhase = 'quiet';
  armed = false;
  /** When the neighbour was last seen, directly or through a relay, or when its silence timer was restarted. */
  lastHeardAt: Instant;
  udpHeardAt: Instant;
  /** When the neighbour's last direct packet arrived; below, the longest gap between packets since its last heartbeat. */
  #directAt: Instant;
  #widestGapMs = 0;
  /** When to send the next probe, in all phases except `quiet`. */
  askAt: Instant = NEVER;
  inquiredAt: Instant = NEVER;
  inquirySlots = 0;
  pingSeq = 0;

  /** The sequence number of the neighbour's last heartbeat; below, the silence before it. */
  peerSeq = 0;
  gapMs = 0;
  /** The sequence numbers of the last heartbeat sent to the neighbour, and of the last one that it acknowledged. */
  #sentSeq = 0;
  ackedSeq = 0;
  /** Two sent heartbeats at least `maxDelayMs` apart, with which `isLate()` compares. */
  #sentLately: Sent;
  #sentBefore: Sent;
  readonly #answerMs: number;
  theirDigest: number | undefined;
  /** The digest of the neighbour's claim table. */
  theirTable: number | undefined;
  #advertised: AdvertisedLifetime;
  /** Whether the neighbour was still renewing its VIPs when it advertised their lifetime. */
  #isRenewing = false;
  /** When the neighbour's last direct packet arrived. Unlike `#directAt`, a stall of this host does not reset it. */
  #ownPacketAt: Instant;
  letGoSince: Instant | undefined;

  /** The last heartbeat that requested an immediate reply, to measure the round trip. */
  urgentSeq = 0;
  urgentAt: Instant;
  rttMs: number | undefined;

  connection: Connection = 'closed';
  openAt: Instant;
  verifyUntil: Instant = NEVER;
  verifySeq = 0;
  /** Until this time the neighbour also gets heartbeats over TCP, because it reported that our UDP packets are lost. */
  tcpUntil: Instant;
  udpLost = false;

  pulseKey: PulseKey | undefined;
  /** When to request the neighbour's pulse key again, while none of its pulse packets arrive. */
  askKeyAt: Instant;
  /** The neighbour's pulse packets arrive. The native pulse code reports their loss at once, so no timer is needed. */
  isPulsing = false;

  silence: Silence | undefined;
  vouchedAt: Instant | undefined;
  /** The neighbour announced a restart or stop, so it is not probed before this time. */
  excusedUntil: Instant | undefined;

  /** `maxDelayMs`: the longest time that a heartbeat takes to reach a live neighbour. */
  constructor(member: RingMember, answerMs: number, openAt: Instant, now: Instant) {
    this.member = member;
    this.#answerMs = answerMs;
    this.#sentLately = this.#sentBefore = { seq: 0, at: now };
    this.incarnation = member.incarnation;
    this.lastHeardAt = now;
    this.udpHeardAt = now;
    this.#directAt = now;
    this.#ownPacketAt = now;
    this.#advertised = { endsAt: NEVER, at: now };
    this.urgentAt = now;
    this.tcpUntil = now;
    this.openAt = openAt;
    this.askKeyAt = now;
  }

  /** When the neighbour's VIPs expire, assuming that it renewed them just before its last packet. */
  get lifetimeEndsAt(): Instant {
    if (!this.#isRenewing) return this.#advertised.endsAt;
    return lifetimeEndBy(this.#ownPacketAt, this.#advertised, this.member.lifetimeMs);
  }

  /** `leftMs`: how long the neighbour's VIPs stay if it stops renewing now; undefined is permanent, and 0 means that it has none. */
  heardLifetime(leftMs: number | undefined, now: Instant): void {
    this.#advertised = { endsAt: after(now, leftMs ?? NEVER), at: now };
    this.#isRenewing = leftMs !== 0;
  }

  /** Whether the neighbour's pulse packets arrive, and this host neither probes it nor waits for it. */
  isCalm(now: Instant): boolean {
    const { armed, phase, excusedUntil, connection, member, tcpUntil } = this;
    const isWell = armed && member.alive && phase === 'quiet' && excusedUntil === undefined;
    return isWell && this.isPulsing && connection !== 'verifying' && now >= tcpUntil;
  }

  /** When to open the TCP connection; NEVER if there is one, or if the neighbour is unresponsive. */
  get connectAt(): Instant {
    return this.connection === 'closed' && this.armed && this.phase !== 'failed' ? this.openAt : NEVER;
  }

  get sentSeq(): number {
    return this.#sentSeq;
  }

  /** Records that heartbeat `seq` was sent to the neighbour. */
  sent(seq: number, now: Instant): void {
    this.#sentSeq = seq;
    if (now - this.#sentLately.at < this.#answerMs) return;
    this.#sentBefore = this.#sentLately;
    this.#sentLately = { seq, at: now };
  }

  /**
   * Whether a heartbeat that acknowledges `ackSeq` was delayed on the path, and so does not prove that its sender is alive: the
   * sender should have received a later number by now. 0 is never late: it comes from a new process or neighbour.
   */
  isLate(ackSeq: number, now: Instant): boolean {
    const { seq } = now - this.#sentLately.at >= this.#answerMs ? this.#sentLately : this.#sentBefore;
    return ackSeq > 0 && ackSeq < seq;
  }

  /** Whether heartbeat `seq` is new, and has not been overtaken by a later one. */
  isNews(seq: number): boolean {
    return seq > this.peerSeq || this.peerSeq - seq > REORDER_LIMIT;
  }

  /** Records a packet that came directly from the neighbour. */
  heard(now: Instant): void {
    const gapMs = now - this.#directAt;
    if (gapMs > this.#widestGapMs) this.#widestGapMs = gapMs;
    this.#directAt = now;
    this.#ownPacketAt = now;
    this.lastHeardAt = now;
    this.member.heardAt = now;
    if (this.phase !== 'quiet' && this.phase !== 'failed') this.calm(now);
  }

  /** Records pulse packets up to `at`, with gaps of at most `gapMs`. Returns how long no packet of any kind had arrived. */
  pulsed(at: Instant, gapMs: number): number {
    if (at > this.#ownPacketAt) this.#ownPacketAt = at;
    if (at > this.udpHeardAt) {
      this.udpHeardAt = at;
      this.udpLost = false;
    }
    if (at <= this.#directAt) return 0;
    const silentMs = Math.min(gapMs, at - this.#directAt);
    if (silentMs > this.#widestGapMs) this.#widestGapMs = silentMs;
    this.#directAt = at;
    this.heard(at);
    return silentMs;
  }

  /** Returns and resets the longest silence before the current heartbeat; 0 for the first one. */
  takeGap(): number {
    const gapMs = this.armed ? this.#widestGapMs : 0;
    this.#widestGapMs = 0;
    return gapMs;
  }

  /** The neighbour announced a restart or stop, so its silence is expected. */
  excuse({ why, lifetimeLeftMs }: Farewell, takeoverFloorMs: number, now: Instant): void {
    this.heardLifetime(lifetimeLeftMs, now);
    this.#isRenewing = false;
    // The neighbour may have stopped instead of restarting, so its standbys must start probing before its VIPs expire.
    const remainingMs = lifetimeLeftMs ?? Number.POSITIVE_INFINITY;
    const backInMs = Math.min(RESTART_MS, Math.max(0, remainingMs - takeoverFloorMs));
    this.excusedUntil = why === 'leaving' ? NEVER : after(now, backInMs);
    if (this.phase !== 'failed') this.calm(now);
  }

  /** Stops probing and restarts the silence timer. */
  calm(now: Instant): void {
    this.lastHeardAt = now;
    this.phase = 'quiet';
    this.askAt = NEVER;
    this.inquiredAt = NEVER;
    this.inquirySlots = 0;
  }

  /** This host stalled, so the silence does not count against the neighbour. */
  woke(now: Instant): void {
    this.#directAt = now;
    this.udpHeardAt = now;
    this.letGoSince = undefined;
    if (this.phase !== 'failed') this.calm(now);
  }

  /** Like `resumed()`, and the neighbour cannot fail before its next heartbeat. */
  disarm(now: Instant): void {
    this.woke(now);
    this.armed = false;
  }

  measured(sampleMs: number): void {
    const known = this.rttMs;
    // If a reply is lost, the next heartbeat acknowledges instead and inflates the sample. So follow smaller samples at once, larger
    // ones slowly.
    this.rttMs = known === undefined || sampleMs < known ? sampleMs : known + (sampleMs - known) / 8;
  }

  /** The session's next deadline. Probing starts after `directProbeAfterMs` of silence. */
  deadline(nudgeAfterMs: number): Instant {
    let at = earliest(this.verifyUntil, this.connectAt);
    if (this.phase === 'quiet' && this.isPulsing && this.excusedUntil === undefined) return at;
    if (this.phase !== 'quiet') at = this.askAt < at ? this.askAt : at;
    else if (this.excusedUntil !== undefined) at = this.excusedUntil < at ? this.excusedUntil : at;
    else if (this.armed) {
      const nudgeAt = after(this.lastHeardAt, nudgeAfterMs);
      if (nudgeAt < at) at = nudgeAt;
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
    lastHeardAt: session.lastHeardAt,
    armed: session.armed,
    connected: session.connection === 'open',
    udpLost: session.udpLost,
    isExcused: session.excusedUntil !== undefined,
    silence: session.silence,
  };
}

export function checkSession({ phase, silence, member }: NeighbourSession): void {
  const judged = phase === 'failed';
  assert(judged === (silence !== undefined) && judged === member.silent, `${member.name}: ${phase}`);
}
