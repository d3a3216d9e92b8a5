import type { Random } from '../../lib/prng.ts';
import { after, type Instant, instant } from '../../lib/time.ts';
import type { Endpoint, MemberName, SegmentKey } from '../types.ts';
import type { Heartbeat } from '../wire/message.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import type { Isolation } from './isolation.ts';
import type { NeighbourSession } from './neighbour-session.ts';
import type { Ring } from './ring.ts';
import { ASKS_PER_SLOT, SEGMENT_ASKS } from './watch-timing.ts';

/** How many dead members this host probes during and after an isolation. Overflow: the oldest is dropped. */
const FORMER_LIMIT = 16;
/** How often to request the pulse key of a neighbour whose pulse packets do not arrive. It may be new, or send none. */
const KEY_PAUSE_MS = 1_000;
/** Minimum interval between gateway probes while isolated: switches count ARP frames, and may disable a busy port. */
const ISOLATED_REFERENCE_MS = 250;

export type ProbeEscalationOptions = {
  readonly key: SegmentKey;
  readonly heartbeatSender: HeartbeatSender;
  readonly ring: Ring;
  readonly isolation: Isolation;
  /** How many members relay a ping to an unresponsive neighbour, as in SWIM. */
  readonly indirect: number;
  readonly random: Random;
  readonly releases: () => boolean;
};

/** Sends this host's heartbeats, replies and probes on one segment. The longer the silence, the more paths it tries. */
export class ProbeEscalation {
  readonly #key: SegmentKey;
  readonly #heartbeatSender: HeartbeatSender;
  readonly #ring: Ring;
  readonly #isolation: Isolation;
  readonly #indirect: number;
  readonly #random: Random;
  readonly #releases: () => boolean;
  /** When an isolated host next probes its gateways. */
  #referenceAt: Instant = instant(0);
  readonly #former: { readonly name: MemberName; readonly to: Endpoint }[] = [];

  constructor(options: ProbeEscalationOptions) {
    this.#key = options.key;
    this.#heartbeatSender = options.heartbeatSender;
    this.#ring = options.ring;
    this.#isolation = options.isolation;
    this.#indirect = options.indirect;
    this.#random = options.random;
    this.#releases = options.releases;
  }

  /** Sends a heartbeat. `urgent` requests an immediate reply. */
  send(session: NeighbourSession, urgent: boolean, now: Instant): void {
    const { member } = session;
    const message = this.#make(member.name, session.peerSeq, session.gapMs, session.theirDigest, urgent, now);
    session.sent(message.seq, now);
    if (urgent) {
      session.urgentSeq = message.seq;
      session.urgentAt = now;
    }
    this.#heartbeatSender.send(member.to, this.#key, message);
    if (!session.isPulsing && now >= session.askKeyAt) {
      session.askKeyAt = after(now, KEY_PAUSE_MS);
      this.#heartbeatSender.sendPulseKey(member.to, this.#key, true);
    }
    // Request TCP only while the neighbour's UDP packets are lost. Otherwise two hosts would keep each other on TCP for ever.
    const asksForTcp = urgent && session.udpLost;
    if ((now >= session.tcpUntil && !asksForTcp) || session.connection !== 'open') return;
    const copy = urgent && !asksForTcp ? { ...message, urgent: false } : message;
    this.#heartbeatSender.push({ kind: 'watch-send', peer: member.name, segment: this.#key, message: copy });
  }

  sendAll(sessions: readonly NeighbourSession[], urgent: boolean, now: Instant): void {
    for (const session of sessions) this.send(session, urgent, now);
  }

  /** Replies to a neighbour's heartbeat on the transport on which it arrived. */
  answer(session: NeighbourSession, connection: number | undefined, now: Instant): void {
    if (connection === undefined) return this.send(session, false, now);
    const message = this.#make(
      session.member.name,
      session.peerSeq,
      session.gapMs,
      session.theirDigest,
      false,
      now,
    );
    session.sent(message.seq, now);
    this.#heartbeatSender.push({ kind: 'reply', connection, message });
  }

  answerStranger(beat: Heartbeat, from: Endpoint, connection: number | undefined, now: Instant): void {
    const message = this.#make(beat.from, beat.seq, 0, beat.ownDigest, false, now);
    if (connection === undefined) this.#heartbeatSender.send(from, this.#key, message);
    else this.#heartbeatSender.push({ kind: 'reply', connection, message });
  }

  nudge(session: NeighbourSession, now: Instant): void {
    for (let asks = 0; asks < ASKS_PER_SLOT; asks++) this.send(session, true, now);
  }

  /** Probes a neighbour directly, over TCP, and through other members. */
  inquire(session: NeighbourSession, now: Instant): void {
    this.nudge(session, now);
    const { name, to } = session.member;
    if (session.connection === 'open') {
      const message = this.#make(name, session.peerSeq, session.gapMs, session.theirDigest, true, now);
      this.#heartbeatSender.push({ kind: 'watch-send', peer: name, segment: this.#key, message });
    }
    for (const relay of this.#ring.relays(name, this.#indirect, this.#random)) {
      this.#heartbeatSender.send(relay.to, this.#key, {
        kind: 'ping-request',
        from: this.#heartbeatSender.name,
        seq: session.pingSeq,
        target: name,
        targetEndpoint: to,
        updates: [],
      });
    }
  }

  /** Probes hosts other than the unresponsive neighbour. A reply proves that this host can send and receive. */
  witnesses(
    session: NeighbourSession | undefined,
    sessions: readonly NeighbourSession[],
    now: Instant,
  ): void {
    for (const other of sessions) if (other !== session) this.send(other, true, now);
    this.strangers(1, sessions, now);
    this.#reference();
  }

  /** Probes everything that might reply: neighbours, other members on the segment, and the gateways. */
  anybody(sessions: readonly NeighbourSession[], now: Instant): void {
    for (const session of sessions)
      if (session.phase === 'quiet' || session.phase === 'failed') this.send(session, true, now);
    if (this.#ring.size > sessions.length) this.strangers(SEGMENT_ASKS, sessions, now);
    else {
      for (let asks = 0; asks < SEGMENT_ASKS; asks++) {
        const session = sessions[asks % sessions.length];
        if (session !== undefined) this.send(session, true, now);
      }
    }
    this.#reference();
  }

  /** Runs at each tick while isolated: probes the gateways, a random member, and a member that seems dead. */
  farAndWide(sessions: readonly NeighbourSession[], now: Instant): void {
    if (now >= this.#referenceAt) {
      this.#referenceAt = after(now, ISOLATED_REFERENCE_MS);
      this.#reference();
    }
    this.strangers(1, sessions, now);
    const former = this.#former[Math.floor(this.#random() * this.#former.length)];
    if (former !== undefined) this.#urge(former, now);
  }

  /** Sends an urgent heartbeat to each member that died or became isolated. */
  allFormer(now: Instant): void {
    for (const former of this.#former) this.#urge(former, now);
  }

  /** Probes between two ticks while this host is isolated. */
  seek(sessions: readonly NeighbourSession[], now: Instant): void {
    this.sendAll(sessions, true, now);
    this.farAndWide(sessions, now);
  }

  /** Sends an urgent heartbeat to up to `count` random members, if the segment has more than the neighbours. */
  strangers(count: number, sessions: readonly NeighbourSession[], now: Instant): void {
    if (this.#ring.size <= sessions.length) return;
    for (let asked = 0; asked < count; asked++) {
      const other = this.#ring.any(this.#random);
      if (other === undefined) return;
      const session = sessions.find(({ member }) => member === other);
      if (session === undefined) this.#urge(other, now);
      else this.send(session, true, now);
    }
  }

  /** Remembers a dead or isolated member, which may be the first to return after our own isolation. */
  remember(name: MemberName, to: Endpoint | undefined): void {
    if (to === undefined || this.#former.some((one) => one.name === name && one.to.ip === to.ip)) return;
    if (this.#former.push({ name, to }) > FORMER_LIMIT) this.#former.shift();
  }

  #urge({ name, to }: { readonly name: MemberName; readonly to: Endpoint }, now: Instant): void {
    this.#heartbeatSender.send(to, this.#key, this.#make(name, 0, 0, undefined, true, now));
  }

  #reference(): void {
    this.#heartbeatSender.push({ kind: 'ask-reference', segment: this.#key });
  }

  #make(
    peer: MemberName,
    peerSeq: number,
    gapMs: number,
    theirDigest: number | undefined,
    urgent: boolean,
    now: Instant,
  ): Heartbeat {
    const isolated = this.#isolation.isolated && this.#releases();
    return this.#heartbeatSender.make(this.#key, peer, peerSeq, gapMs, theirDigest, urgent, isolated, now);
  }
}
