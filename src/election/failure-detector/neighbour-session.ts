import { assert } from '../../lib/assert.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { PulseKey, SegmentKey, Silence } from '../types.ts';
import { type AdvertisedLifetime, lifetimeEndBy } from '../wire/lifetime.ts';
import type { Farewell } from '../wire/message.ts';
import type { RingMember } from './ring.ts';
import type { PeerView } from './watch-types.ts';

/**
 * What this host knows of one neighbour on one segment.
 *
 *   quiet ──nudgeAfter──► nudging ──inquireAfter──► inquiring ──nobody heard it──► judged
 *     ▲ ◄──any packet of it──┘ ◄──or another heard it──┘                             │
 *     └──────────────────────────a heartbeat of it───────────────────────────────────┘
 *
 * A neighbour is unarmed until its first heartbeat, because it may not know of this host yet. This host does not
 * judge an unarmed neighbour.
 */
export type SessionPhase = 'quiet' | 'nudging' | 'inquiring' | 'judged';

/**
 *   closed ──open──► opening ──opened──► open ──fin, rst──► verifying ──opened, or it answers──► open, closed
 *     ▲ ◄──────────────┘ failed                                 └──refused, or VERIFY_MS──► verdict
 */
export type Connection = 'closed' | 'opening' | 'open' | 'verifying';

/** The longest planned restart. After it, this host probes the neighbour, and the heirs watch the wire. */
const RESTART_MS = 300;
/** How far heartbeats may arrive out of order. A number further back comes from a restarted sender. */
const REORDER_LIMIT = 64;

type Sent = { readonly seq: number; readonly at: Instant };

export class NeighbourSession {
  readonly member: RingMember;
  incarnation: number;
  phase: SessionPhase = 'quiet';
  armed = false;
  /** When it was last heard, directly or through another member, or when this host began to count its silence anew. */
  lastHeardAt: Instant;
  udpHeardAt: Instant;
  /** When its own last packet came, and the longest gap between its packets since its last heartbeat. */
  #directAt: Instant;
  #widestGapMs = 0;
  /** When to ask again, while nudging, inquiring or judged. */
  askAt: Instant = NEVER;
  inquiredAt: Instant = NEVER;
  inquirySlots = 0;
  pingSeq = 0;

  /** The number of its last heartbeat, and how long it had been silent before that one. */
  peerSeq = 0;
  gapMs = 0;
  /** The number of the last heartbeat to it, and the last number that it has acknowledged. */
  #sentSeq = 0;
  ackedSeq = 0;
  /** Two heartbeats to it, sent at least `answerMs` apart: what `isLate()` compares with. */
  #sentLately: Sent;
  #sentBefore: Sent;
  readonly #answerMs: number;
  theirDigest: number | undefined;
  /** Digest of all claims that it knows. */
  theirTable: number | undefined;
  #advertised: AdvertisedLifetime;
  /** Whether it was still renewing its addresses when it sent `#advertised`. */
  #isRenewing = false;
  /** When its own last packet came. Unlike `#directAt`, a pause of this host does not reset it. */
  #ownPacketAt: Instant;
  letGoSince: Instant | undefined;

  /** The last urgent heartbeat, for the round trip. */
  urgentSeq = 0;
  urgentAt: Instant;
  rttMs: number | undefined;

  connection: Connection = 'closed';
  openAt: Instant;
  verifyUntil: Instant = NEVER;
  verifySeq = 0;
  /** It hears no UDP from this host and asked over TCP: until then it gets heartbeats over TCP as well. */
  tcpUntil: Instant;
  udpLost = false;

  pulseKey: PulseKey | undefined;
  /** When to ask for its pulse key again, while its pulse is not heard. */
  askKeyAt: Instant;
  /** Its pulse is heard. The pulse listener reports a lost pulse at once, so no timer is needed. */
  isPulsing = false;

  silence: Silence | undefined;
  vouchedAt: Instant | undefined;
  /** It said farewell: don't probe it before this. */
  excusedUntil: Instant | undefined;

  /** `answerMs`: how long a heartbeat takes at most to reach a living neighbour. */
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

  /** When its addresses expire, if it renewed them last just before its own last packet. */
  get lifetimeEndsAt(): Instant {
    if (!this.#isRenewing) return this.#advertised.endsAt;
    return lifetimeEndBy(this.#ownPacketAt, this.#advertised, this.member.lifetimeMs);
  }

  /** `leftMs`: how long its addresses stay if it stops renewing now; undefined is for ever, 0 means that it has none. */
  heardLifetime(leftMs: number | undefined, now: Instant): void {
    this.#advertised = { endsAt: after(now, leftMs ?? NEVER), at: now };
    this.#isRenewing = leftMs !== 0;
  }

  /** Whether its pulse is heard, and this host neither probes it nor waits for it. */
  isCalm(now: Instant): boolean {
    const { armed, phase, excusedUntil, connection, member, tcpUntil } = this;
    const isWell = armed && member.alive && phase === 'quiet' && excusedUntil === undefined;
    return isWell && this.isPulsing && connection !== 'verifying' && now >= tcpUntil;
  }

  /** When to connect to it; NEVER while there is a connection, or while it does not answer. */
  get connectAt(): Instant {
    return this.connection === 'closed' && this.armed && this.phase !== 'judged' ? this.openAt : NEVER;
  }

  get sentSeq(): number {
    return this.#sentSeq;
  }

  /** Heartbeat `seq` goes to it. */
  sent(seq: number, now: Instant): void {
    this.#sentSeq = seq;
    if (now - this.#sentLately.at < this.#answerMs) return;
    this.#sentBefore = this.#sentLately;
    this.#sentLately = { seq, at: now };
  }

  /**
   * Whether a heartbeat that acknowledges `ackSeq` is outdated: its sender should have received a later number by now.
   * Somebody on the path may have delayed it, so it does not show that its sender lives. An `ackSeq` of 0 is never late:
   * it comes from a new process or a new neighbour.
   */
  isLate(ackSeq: number, now: Instant): boolean {
    const { seq } = now - this.#sentLately.at >= this.#answerMs ? this.#sentLately : this.#sentBefore;
    return ackSeq > 0 && ackSeq < seq;
  }

  /** Whether heartbeat `seq` is new, not one that a later one has overtaken. */
  isNews(seq: number): boolean {
    return seq > this.peerSeq || this.peerSeq - seq > REORDER_LIMIT;
  }

  /** It sent a packet itself. */
  heard(now: Instant): void {
    const gapMs = now - this.#directAt;
    if (gapMs > this.#widestGapMs) this.#widestGapMs = gapMs;
    this.#directAt = now;
    this.#ownPacketAt = now;
    this.lastHeardAt = now;
    this.member.heardAt = now;
    if (this.phase !== 'quiet' && this.phase !== 'judged') this.calm(now);
  }

  /**
   * Its pulse was heard, last at `at`, with gaps of `gapMs` at most. Returns how long no other packet
   * had come before it either.
   */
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

  /** How long it was silent before the heartbeat that came now; 0 for its first. */
  takeGap(): number {
    const gapMs = this.armed ? this.#widestGapMs : 0;
    this.#widestGapMs = 0;
    return gapMs;
  }

  /** It says that it restarts or leaves: its silence is expected. */
  excuse({ why, lifetimeLeftMs }: Farewell, takeoverFloorMs: number, now: Instant): void {
    this.heardLifetime(lifetimeLeftMs, now);
    this.#isRenewing = false;
    // If it is not back soon, its heirs watch the wire: it may have stopped instead of restarting, and then its addresses go.
    const remainingMs = lifetimeLeftMs ?? Number.POSITIVE_INFINITY;
    const backInMs = Math.min(RESTART_MS, Math.max(0, remainingMs - takeoverFloorMs));
    this.excusedUntil = why === 'leaving' ? NEVER : after(now, backInMs);
    if (this.phase !== 'judged') this.calm(now);
  }

  /** Ends all probing: it was heard, or this host begins to count its silence anew. */
  calm(now: Instant): void {
    this.lastHeardAt = now;
    this.phase = 'quiet';
    this.askAt = NEVER;
    this.inquiredAt = NEVER;
    this.inquirySlots = 0;
  }

  /** This host was paused: don't hold the silence against the neighbour. */
  woke(now: Instant): void {
    this.#directAt = now;
    this.udpHeardAt = now;
    this.letGoSince = undefined;
    if (this.phase !== 'judged') this.calm(now);
  }

  /** The same, and don't judge it before its next heartbeat. */
  disarm(now: Instant): void {
    this.woke(now);
    this.armed = false;
  }

  measured(sampleMs: number): void {
    const known = this.rttMs;
    // When an answer is lost, the next heartbeat acknowledges instead, and the sample is too large. So trust a smaller
    // sample at once, and a larger one slowly.
    this.rttMs = known === undefined || sampleMs < known ? sampleMs : known + (sampleMs - known) / 8;
  }

  /** When this host has to act on it next; it probes after `nudgeAfterMs` of silence. */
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
  const judged = phase === 'judged';
  assert(judged === (silence !== undefined) && judged === member.silent, `${member.name}: ${phase}`);
}
