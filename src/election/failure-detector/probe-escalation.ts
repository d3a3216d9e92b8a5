import type { Random } from '../../lib/prng.ts';
import { after, type Instant, instant } from '../../lib/time.ts';
import type { Endpoint, MemberName, SegmentKey } from '../types.ts';
import type { Heartbeat } from '../wire/message.ts';
import { ISOLATION_PROBES, PROBES_PER_ROUND } from './detector-timing.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import type { Isolation } from './isolation.ts';
import type { NeighbourSession } from './neighbour-session.ts';
import type { Ring } from './ring.ts';

/** How many dead members this host remembers, to probe them during and after its own isolation. The oldest is dropped first. */
const MAX_LOST_MEMBERS = 16;
/** How often to request a neighbour's signing key while its pulse (liveness) packets do not arrive. The key may have changed. */
const KEY_REQUEST_INTERVAL_MS = 1_000;
/** Minimum interval between gateway probes while isolated: switches count ARP frames, and may disable a busy port. */
const ISOLATED_GATEWAY_PROBE_MS = 250;

export type ProbeEscalationOptions = {
  readonly key: SegmentKey;
  readonly heartbeatSender: HeartbeatSender;
  readonly ring: Ring;
  readonly isolation: Isolation;
  /** How many members relay a ping to an unresponsive neighbour, as in SWIM. */
  readonly relayCount: number;
  readonly random: Random;
  readonly releasesVips: () => boolean;
};

/** Sends this host's heartbeats, replies and probes in one subnet. The longer a neighbour is silent, the more paths it tries. */
export class ProbeEscalation {
  readonly #key: SegmentKey;
  readonly #heartbeatSender: HeartbeatSender;
  readonly #ring: Ring;
  readonly #isolation: Isolation;
  readonly #relayCount: number;
  readonly #random: Random;
  readonly #releasesVips: () => boolean;
  #nextGatewayProbeAt: Instant = instant(0);
  readonly #lostMembers: { readonly name: MemberName; readonly to: Endpoint }[] = [];

  constructor(options: ProbeEscalationOptions) {
    this.#key = options.key;
    this.#heartbeatSender = options.heartbeatSender;
    this.#ring = options.ring;
    this.#isolation = options.isolation;
    this.#relayCount = options.relayCount;
    this.#random = options.random;
    this.#releasesVips = options.releasesVips;
  }

  /** Sends a heartbeat. `urgent` requests an immediate reply. */
  send(session: NeighbourSession, urgent: boolean, now: Instant): void {
    const { member } = session;
    const message = this.#heartbeatFor(session, urgent, now);
    session.recordSent(message.seq, now);
    if (urgent) {
      session.urgentSeq = message.seq;
      session.urgentSentAt = now;
    }
    this.#heartbeatSender.send(member.to, this.#key, message);
    if (!session.receivesPulses && now >= session.keyRequestAt) {
      session.keyRequestAt = after(now, KEY_REQUEST_INTERVAL_MS);
      this.#heartbeatSender.sendPulseKey(member.to, this.#key, true);
    }
    // Request a TCP reply only while the neighbour's UDP packets are lost. Otherwise two hosts would keep each other on TCP for ever.
    const requestsTcp = urgent && session.udpLost;
    if ((now >= session.tcpUntil && !requestsTcp) || session.connection !== 'open') return;
    const copy = urgent && !requestsTcp ? { ...message, urgent: false } : message;
    this.#heartbeatSender.emit({ kind: 'watch-send', peer: member.name, segment: this.#key, message: copy });
  }

  sendAll(sessions: readonly NeighbourSession[], urgent: boolean, now: Instant): void {
    for (const session of sessions) this.send(session, urgent, now);
  }

  /** Replies to a neighbour's heartbeat on the transport on which it arrived. */
  reply(session: NeighbourSession, connectionId: number | undefined, now: Instant): void {
    if (connectionId === undefined) return this.send(session, false, now);
    const message = this.#heartbeatFor(session, false, now);
    session.recordSent(message.seq, now);
    this.#heartbeatSender.emit({ kind: 'reply', connectionId, message });
  }

  replyToNonNeighbour(
    heartbeat: Heartbeat,
    from: Endpoint,
    connectionId: number | undefined,
    now: Instant,
  ): void {
    const message = this.#buildHeartbeat(heartbeat.from, heartbeat.seq, 0, heartbeat.ownDigest, false, now);
    if (connectionId === undefined) this.#heartbeatSender.send(from, this.#key, message);
    else this.#heartbeatSender.emit({ kind: 'reply', connectionId, message });
  }

  probeDirectly(session: NeighbourSession, now: Instant): void {
    for (let sent = 0; sent < PROBES_PER_ROUND; sent++) this.send(session, true, now);
  }

  /** Probes a neighbour directly, over TCP, and through other members. */
  probeIndirectly(session: NeighbourSession, now: Instant): void {
    this.probeDirectly(session, now);
    const { name, to } = session.member;
    if (session.connection === 'open') {
      const message = this.#heartbeatFor(session, true, now);
      this.#heartbeatSender.emit({ kind: 'watch-send', peer: name, segment: this.#key, message });
    }
    for (const relay of this.#ring.relays(name, this.#relayCount, this.#random)) {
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

  /** Probes the gateways and members other than the unresponsive neighbour. A reply proves that this host can send and receive. */
  probeOtherMachines(
    session: NeighbourSession | undefined,
    sessions: readonly NeighbourSession[],
    now: Instant,
  ): void {
    for (const other of sessions) if (other !== session) this.send(other, true, now);
    this.probeRandomMembers(1, sessions, now);
    this.#probeGateways();
  }

  /** Probes everything that might reply: neighbours, other members on the segment, and the gateways. */
  probeAll(sessions: readonly NeighbourSession[], now: Instant): void {
    for (const session of sessions)
      if (session.phase === 'quiet' || session.phase === 'failed') this.send(session, true, now);
    if (this.#ring.size > sessions.length) this.probeRandomMembers(ISOLATION_PROBES, sessions, now);
    else {
      for (let sent = 0; sent < ISOLATION_PROBES; sent++) {
        const session = sessions[sent % sessions.length];
        if (session !== undefined) this.send(session, true, now);
      }
    }
    this.#probeGateways();
  }

  /** Probes the gateways, a random member, and a member that seems dead. Runs at each heartbeat interval while this host is isolated. */
  probeWhileIsolated(sessions: readonly NeighbourSession[], now: Instant): void {
    this.probeGatewaysIfDue(now);
    this.probeRandomMembers(1, sessions, now);
    const lostMember = this.#lostMembers[Math.floor(this.#random() * this.#lostMembers.length)];
    if (lostMember !== undefined) this.#requestHeartbeat(lostMember, now);
  }

  /** Probes the gateways at a rate that is safe for a fault of any length. */
  probeGatewaysIfDue(now: Instant): void {
    if (now < this.#nextGatewayProbeAt) return;
    this.#nextGatewayProbeAt = after(now, ISOLATED_GATEWAY_PROBE_MS);
    this.#probeGateways();
  }

  /** Requests an immediate heartbeat from each member that seems to have died or become isolated. */
  probeLostMembers(now: Instant): void {
    for (const lostMember of this.#lostMembers) this.#requestHeartbeat(lostMember, now);
  }

  /** Sends an extra round of probes between two heartbeat intervals, while this host is isolated. */
  probeBetweenTicks(sessions: readonly NeighbourSession[], now: Instant): void {
    this.sendAll(sessions, true, now);
    this.probeWhileIsolated(sessions, now);
  }

  /** Requests an immediate heartbeat from up to `count` random members, if the subnet has members besides our neighbours. */
  probeRandomMembers(count: number, sessions: readonly NeighbourSession[], now: Instant): void {
    if (this.#ring.size <= sessions.length) return;
    for (let sent = 0; sent < count; sent++) {
      const other = this.#ring.randomMember(this.#random);
      if (other === undefined) return;
      const session = sessions.find(({ member }) => member === other);
      if (session === undefined) this.#requestHeartbeat(other, now);
      else this.send(session, true, now);
    }
  }

  /** Remembers a dead or isolated member for probing. If this host is the isolated one, that member may be the first to reply. */
  rememberLost(name: MemberName, to: Endpoint | undefined): void {
    if (to === undefined || this.#lostMembers.some((one) => one.name === name && one.to.ip === to.ip)) return;
    if (this.#lostMembers.push({ name, to }) > MAX_LOST_MEMBERS) this.#lostMembers.shift();
  }

  #requestHeartbeat({ name, to }: { readonly name: MemberName; readonly to: Endpoint }, now: Instant): void {
    this.#heartbeatSender.send(to, this.#key, this.#buildHeartbeat(name, 0, 0, undefined, true, now));
  }

  #probeGateways(): void {
    this.#heartbeatSender.emit({ kind: 'ask-reference', segment: this.#key });
  }

  #heartbeatFor(session: NeighbourSession, urgent: boolean, now: Instant): Heartbeat {
    const { member, peerSeq, gapMs, peerClaimsDigest } = session;
    return this.#buildHeartbeat(member.name, peerSeq, gapMs, peerClaimsDigest, urgent, now);
  }

  #buildHeartbeat(
    peer: MemberName,
    peerSeq: number,
    gapMs: number,
    peerClaimsDigest: number | undefined,
    urgent: boolean,
    now: Instant,
  ): Heartbeat {
    const isolated = this.#isolation.isIsolated && this.#releasesVips();
    return this.#heartbeatSender.build(
      this.#key,
      peer,
      peerSeq,
      gapMs,
      peerClaimsDigest,
      urgent,
      isolated,
      now,
    );
  }
}
