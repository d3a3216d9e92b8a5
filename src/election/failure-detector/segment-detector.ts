/**
 * Failure detection in one subnet. Hot path: each packet touches one `NeighbourSession` and allocates nothing. This host declares a
 * neighbour failed only while it is healthy itself: another machine replies, and a peer has confirmed which VIPs it owns. If its
 * heartbeats go unacknowledged for long, it stops renewing its VIPs until a peer confirms them again.
 */

import { assert } from '../../lib/assert.ts';
import type { Random } from '../../lib/prng.ts';
import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { Endpoint, MemberFailure, MemberName, SegmentKey } from '../types.ts';
import type { Farewell, Heartbeat, PulseKeyNotice } from '../wire/message.ts';
import type { DetectorTiming } from './detector-timing.ts';
import type {
  CloseReason,
  DetectorEvent,
  PeerView,
  PulseUpdate,
  SegmentState,
  SignOfLife,
} from './detector-types.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import { checkSession, NeighbourSession, viewSession } from './neighbour-session.ts';
import { ProbeEscalation } from './probe-escalation.ts';
import { MAX_NEIGHBOURS, Ring, type RingMember } from './ring.ts';
import { SegmentHealth } from './segment-health.ts';
import { WatchConnections } from './watch-connections.ts';

/** Delay before opening the TCP connection to a new neighbour, because membership changes may replace that neighbour soon. */
const CONNECT_DELAY_MS = 200;
/** After a neighbour has probed this host over TCP, it gets our heartbeats over TCP as well as UDP for this long. */
const TCP_HEARTBEATS_FOR_MS = 5_000;
const FAILED_PROBE_INTERVAL_MS = 1_000;
export const ALIVE_REPORT_MS = 100;
/** If packets arrive but this many of our heartbeats get no acknowledgement, our packets are probably being lost. */
const MAX_UNACKED_HEARTBEATS = 20;

export type SegmentContext = {
  readonly heartbeatSender: HeartbeatSender;
  readonly timing: DetectorTiming;
  readonly takeoverFloorMs: number;
  readonly random: Random;
  readonly events: DetectorEvent[];
  readonly releasesVips: () => boolean;
  /** Whether any VIP is failing over to this host and has not been added yet. */
  readonly hasPendingFailover: () => boolean;
};

export class SegmentDetector {
  readonly key: SegmentKey;
  readonly ring: Ring;
  readonly #context: SegmentContext;
  readonly #timing: DetectorTiming;
  readonly #heartbeatSender: HeartbeatSender;
  readonly #events: DetectorEvent[];
  readonly #segmentHealth: SegmentHealth;
  readonly #probeEscalation: ProbeEscalation;
  readonly #connections: WatchConnections;
  #sessions: readonly NeighbourSession[] = [];
  #didLastPeerLeave = false;
  #stallEndedAt: Instant = instant(0);

  constructor(key: SegmentKey, context: SegmentContext, now: Instant) {
    this.key = key;
    this.#context = context;
    this.#timing = context.timing;
    this.#heartbeatSender = context.heartbeatSender;
    this.#events = context.events;
    this.ring = new Ring(key, context.heartbeatSender.name);
    this.#connections = new WatchConnections(key, context.heartbeatSender, context.random);
    this.#segmentHealth = new SegmentHealth(
      {
        ...context,
        key,
        probePeers: (at) => this.#probeForConfirmation(at),
        onConfirmed: (at) => this.#onConfirmed(at),
      },
      now,
    );
    const { isolation } = this.#segmentHealth;
    const { relayCount } = context.timing;
    this.#probeEscalation = new ProbeEscalation({ ...context, key, ring: this.ring, isolation, relayCount });
  }

  get state(): SegmentState {
    return this.#segmentHealth.state;
  }

  get isIsolated(): boolean {
    return this.#segmentHealth.isolation.isIsolated;
  }

  /** Whether peers are expected on this segment, but no packets arrive. */
  get isSilent(): boolean {
    return this.isIsolated || this.isAwaitingFirstPeer;
  }

  get isAwaitingFirstPeer(): boolean {
    return this.#segmentHealth.isolation.isAwaitingFirstPeer;
  }

  get isConfirmed(): boolean {
    return this.#segmentHealth.isConfirmed;
  }

  get mayRenew(): boolean {
    return this.#segmentHealth.mayRenew;
  }

  get wasOnlyStalled(): boolean {
    return this.#segmentHealth.wasOnlyStalled;
  }

  get repliedUntil(): Instant | undefined {
    return this.#segmentHealth.repliedUntil;
  }

  get hadPeers(): boolean {
    return this.#segmentHealth.isolation.hadPeers;
  }

  /** Whether heartbeats can slow down: every neighbour's pulse (liveness) packets arrive, and a heartbeat would carry nothing new. */
  isIdle(now: Instant): boolean {
    if (
      !this.isConfirmed ||
      this.#context.hasPendingFailover() ||
      this.#segmentHealth.twoWayCheck.isAwaitingAck
    )
      return false;
    for (const session of this.#sessions)
      if (!session.isIdle(now) || !this.#isUpToDate(session, now)) return false;
    return true;
  }

  get #receivesPulses(): boolean {
    return this.#sessions.some(({ receivesPulses }) => receivesPulses);
  }

  #isUpToDate({ ackedSeq, peerTableDigest }: NeighbourSession, now: Instant): boolean {
    return (
      this.#heartbeatSender.hasAdvertised(ackedSeq, now) &&
      peerTableDigest === this.#heartbeatSender.tableDigest
    );
  }

  /** Starts in the isolated state, for a NIC that has come back up. The first received packet ends the isolation. */
  beginIsolated(isAwaitingFirstPeer: boolean, now: Instant): void {
    if (isAwaitingFirstPeer) this.expectPeers(now);
    this.#segmentHealth.isolation.enterIsolation();
  }

  /** Makes this host wait for a first packet in this subnet before it adds or renews VIPs here. */
  expectPeers(now: Instant): void {
    this.#segmentHealth.isolation.expectPeers(now);
  }

  receiveHeartbeat(beat: Heartbeat, from: Endpoint, connectionId: number | undefined, now: Instant): void {
    const session = this.#sessionOf(beat.from);
    const isLate = connectionId !== undefined && session?.isHeartbeatDelayed(beat.ackSeq, now) === true;
    this.#segmentHealth.recordHeartbeat(beat, session?.sentSeq, connectionId !== undefined, now);
    if (!isLate) this.#onPacket(true, now);
    if (session === undefined) return this.#onNonNeighbourHeartbeat(beat, from, connectionId, now);
    if (!isLate) session.recordPacket(now);
    const gapMs = session.takeLongestGap();
    if (session.isNewSeq(beat.seq)) this.#applyHeartbeat(session, beat, gapMs, now);
    if (connectionId === undefined) {
      session.udpSeenAt = now;
      session.udpLost = false;
    } else this.#onTcpHeartbeat(session, beat, now);
    session.hasHeartbeat = true;
    if (beat.ackSeq > session.ackedSeq && beat.ackSeq <= this.#heartbeatSender.seq)
      this.#onAcknowledged(session, beat, now);
    if (!isLate && !beat.isolated) {
      if (session.phase === 'failed') this.#markRecovered(session, now);
      if (!session.member.isAlive) this.#reportSuspectAlive(session, now);
    }
    // Reply at once if asked to. Also reply after a long gap in the neighbour's packets, to report a stall that it may have missed.
    if (beat.urgent || gapMs > this.#timing.isolationMs)
      this.#probeEscalation.reply(session, connectionId, now);
  }

  /** Records a peer's packet other than a heartbeat. */
  recordPacket(name: MemberName, now: Instant): void {
    this.#onPacket(true, now);
    const member = this.ring.get(name);
    if (member !== undefined) member.lastSeenAt = now;
    this.#sessionOf(name)?.recordPacket(now);
  }

  receivePulseKey({ from, key, wantsReply }: PulseKeyNotice): void {
    const session = this.#sessionOf(from);
    if (session === undefined) return;
    if (wantsReply) this.#heartbeatSender.sendPulseKey(session.member.to, this.key, false);
    if (key === session.pulseKey) return;
    session.pulseKey = key;
    this.#syncPulseNeighbours();
  }

  recordPulse({ name, at, gapMs, isLost }: PulseUpdate): void {
    const session = this.#sessionOf(name);
    if (session === undefined) return;
    let silentMs = 0;
    if (at !== undefined) {
      if (at > this.#segmentHealth.isolation.lastSeenAt) this.#onPacket(true, at);
      silentMs = session.recordPulse(at, gapMs);
    }
    session.receivesPulses = !isLost;
    if (isLost || at === undefined) return;
    if (!session.member.isAlive && session.isolatedSince === undefined) this.#reportSuspectAlive(session, at);
    // The neighbour may not know that it stalled or was declared failed. Send it a heartbeat that says so and requests a reply.
    const mustInform = session.phase === 'failed' || silentMs > this.#timing.isolationMs;
    if (mustInform && at - session.urgentSentAt >= this.#timing.heartbeatMs)
      this.#probeEscalation.send(session, true, at);
  }

  recordGatewayPacket(isReply: boolean, now: Instant): void {
    if (isReply) this.#segmentHealth.twoWayCheck.recordGatewayReply(now);
    this.#onPacket(false, now);
  }

  /** Handles the ack of a ping that another member relayed to a neighbour. Ignored if `pingSeq` belongs to another subnet. */
  receiveAck(pingSeq: number, now: Instant): void {
    for (const session of this.#sessions) {
      if (session.pingSeq !== pingSeq) continue;
      session.member.lastSeenAt = now;
      if (session.phase !== 'failed') session.stopProbing(now);
      else if (session.failure?.why === 'silent') this.#markRecovered(session, now);
      return;
    }
  }

  receiveFarewell(message: Farewell, now: Instant): void {
    const session = this.#sessionOf(message.from);
    // Ignore an exit announcement from an older incarnation: it may be delayed or replayed, and not explain the current silence.
    if (session === undefined || message.incarnation < session.incarnation) return;
    session.recordFarewell(message, this.#context.takeoverFloorMs, now);
    // The neighbour's announced exit explains why its TCP connection closed, so stop checking for a crash.
    if (session.connection === 'verifying') this.#connections.closeUntilRetry(session, now);
  }

  #applyHeartbeat(session: NeighbourSession, beat: Heartbeat, gapMs: number, now: Instant): void {
    const { isolatedGraceMs } = this.#timing;
    session.peerSeq = beat.seq;
    session.gapMs = gapMs;
    session.peerClaimsDigest = beat.ownDigest;
    session.peerTableDigest = beat.tableDigest;
    session.recordLifetime(beat.lifetimeLeftMs, now);
    session.restartUntil = undefined;
    if (beat.incarnation > session.incarnation) session.incarnation = beat.incarnation;
    if (!beat.isolated) session.isolatedSince = undefined;
    else if (session.isolatedSince === undefined) session.isolatedSince = now;
    else if (
      now - session.isolatedSince >= isolatedGraceMs &&
      this.isConfirmed &&
      session.phase !== 'failed'
    ) {
      this.#declareFailed(session, { why: 'isolated', lastSeenAt: now, lifetimeEndsAt: now }, now);
    }
  }

  #onTcpHeartbeat(session: NeighbourSession, beat: Heartbeat, now: Instant): void {
    if (beat.urgent) session.tcpUntil = after(now, TCP_HEARTBEATS_FOR_MS);
    if (session.udpLost || now - session.udpSeenAt < this.#timing.indirectProbeAfterMs) return;
    session.udpLost = true;
    const report = { kind: 'udp-lost', name: session.member.name, segment: this.key } as const;
    this.#heartbeatSender.emit({ kind: 'report', report });
  }

  #onAcknowledged(session: NeighbourSession, beat: Heartbeat, now: Instant): void {
    const previousAckSeq = session.ackedSeq;
    session.ackedSeq = beat.ackSeq;
    if (beat.ackSeq === session.urgentSeq) session.recordRtt(now - session.urgentSentAt);
    if (session.connection === 'verifying' && beat.ackSeq >= session.verifySeq)
      this.#connections.closeUntilRetry(session, now);
    this.#segmentHealth.acknowledged(beat, previousAckSeq, session.member, now);
  }

  #onNonNeighbourHeartbeat(
    beat: Heartbeat,
    from: Endpoint,
    connectionId: number | undefined,
    now: Instant,
  ): void {
    const member = this.ring.get(beat.from);
    if (member !== undefined) member.lastSeenAt = now;
    if (member?.hasFailed === true && !beat.isolated) this.#clearFailure(member, beat.incarnation, now);
    this.#segmentHealth.acknowledgedByNonNeighbour(beat, member, now);
    if (beat.urgent) this.#probeEscalation.replyToNonNeighbour(beat, from, connectionId, now);
  }

  #reportSuspectAlive(session: NeighbourSession, now: Instant): void {
    if (session.vouchedAt !== undefined && now - session.vouchedAt < ALIVE_REPORT_MS) return;
    session.vouchedAt = now;
    this.#events.push({ kind: 'vouched', name: session.member.name, segment: this.key });
  }

  #onPacket(isPeer: boolean, now: Instant): void {
    const afterMs = this.#segmentHealth.recordPacket(isPeer, now);
    if (afterMs === undefined) return;
    // After a long isolation, wait for a new heartbeat from each neighbour before that neighbour can be declared failed.
    const isBrief = afterMs < this.#timing.detectionMs;
    for (const session of this.#sessions) isBrief ? session.reconnected(now) : session.awaitHeartbeat(now);
    this.#segmentHealth.reconnected(afterMs, now);
  }

  /** Call when this host's own clock shows that it stalled for `forMs`. */
  resumed(forMs: number, now: Instant): void {
    this.#stallEndedAt = now;
    for (const session of this.#sessions) session.resumed(forMs, now);
    this.#segmentHealth.resumed(forMs, now);
  }

  /** Stops renewing VIPs until a peer confirms that this host still owns them. Does nothing in a subnet that never had peers. */
  startConfirmation(now: Instant): void {
    if (this.isConfirmed && this.hadPeers) this.#segmentHealth.startConfirmation(0, now);
  }

  #probeForConfirmation(now: Instant): void {
    this.#probeEscalation.sendAll(this.#sessions, true, now);
    this.#probeEscalation.probeRandomMembers(1, this.#sessions, now);
    // After a long isolation all members seem dead, so there are no neighbours. Probe the dead members: one may own our VIPs by now.
    if (this.#sessions.length === 0) this.#probeEscalation.probeLostMembers(now);
  }

  /** Checks at once the neighbours that have missed enough probes. By their next probe, this host may have stalled again. */
  #onConfirmed(now: Instant): void {
    for (const session of this.#sessions)
      if (session.phase === 'probing-indirectly' && session.indirectRounds > this.#timing.minIndirectRounds)
        session.probeAt = now;
  }

  #enterIsolation(now: Instant): void {
    for (const session of this.#sessions)
      if (session.connection === 'verifying') this.#connections.closeUntilRetry(session, now);
    this.#segmentHealth.reportIsolated();
  }

  /** Starts and stops monitoring members, to match this host's current neighbours. Call after `ring` changes. */
  syncSessions(now: Instant): void {
    const neighbours = this.ring.neighbours();
    const current = this.#sessions;
    if (neighbours.length === current.length && current.every(({ member }) => neighbours.includes(member)))
      return;
    for (const session of current)
      if (!neighbours.includes(session.member)) this.#connections.close(session, NEVER);
    this.#sessions = neighbours.map((member) => {
      const existing = current.find((session) => session.member === member);
      if (existing !== undefined) return existing;
      member.hasFailed = false;
      const session = new NeighbourSession(
        member,
        this.#timing.detectionMs,
        after(now, CONNECT_DELAY_MS),
        now,
      );
      this.#probeEscalation.send(session, true, now);
      return session;
    });
    this.#syncPulseNeighbours();
  }

  #syncPulseNeighbours(): void {
    const neighbours = this.#sessions.map(({ member: { name, to }, pulseKey: key }) => ({ name, to, key }));
    this.#heartbeatSender.emit({ kind: 'pulse', segment: this.key, neighbours });
  }

  /** Removes a member from the ring, and returns whether it was there. A dead member is still probed, in case we are the isolated one. */
  remove(name: MemberName, hasLeft: boolean, to: Endpoint | undefined): boolean {
    const member = this.ring.get(name);
    if (!hasLeft) this.#probeEscalation.rememberLost(name, member?.to ?? to);
    if (member === undefined) return false;
    this.ring.remove(name);
    // An isolated host must not conclude that it is alone, because live members seem dead to it.
    this.#didLastPeerLeave = hasLeft && !this.isSilent;
    return true;
  }

  /** If no other member is left in the subnet, stops treating the lack of packets as isolation. */
  lastPeerLeft(): void {
    this.#didLastPeerLeave = false;
    if (this.ring.size === 0) this.#segmentHealth.lastPeerLeft();
  }

  closeAll(): void {
    for (const session of this.#sessions) this.#connections.close(session, NEVER);
    this.#sessions = [];
    this.#syncPulseNeighbours();
  }

  /** Sends a heartbeat to each neighbour. `measuresRtt` requests an immediate reply. */
  tick(measuresRtt: boolean, now: Instant): void {
    const hasPendingFailover = this.#context.hasPendingFailover();
    const isUrgent =
      !this.isConfirmed ||
      measuresRtt ||
      (this.#segmentHealth.twoWayCheck.isAwaitingAck && this.#receivesPulses);
    for (const session of this.#sessions) {
      const needsAck = session.receivesPulses && !this.#isUpToDate(session, now);
      if (!hasPendingFailover)
        this.#probeEscalation.send(session, isUrgent || !session.hasHeartbeat || needsAck, now);
    }
    if (hasPendingFailover) this.checkTwoWay(now);
    if (!this.isIsolated) return this.#checkAcknowledgements(now);
    this.#probeEscalation.probeWhileIsolated(this.#sessions, now);
    // An isolated host that keeps its VIPs may be a duplicate owner. It probes twice as often, to notice the recovery sooner.
    if (!this.#context.releasesVips())
      this.#segmentHealth.isolation.scheduleExtraProbe(after(now, this.#timing.heartbeatMs / 2));
  }

  /** Probes peers and gateways to check that our packets get through. Without that, an unanswered ARP or NDP probe proves nothing. */
  checkTwoWay(now: Instant): void {
    this.#segmentHealth.twoWayCheck.recordProbe(this.#heartbeatSender.seq, now);
    this.#probeEscalation.probeOtherMachines(undefined, this.#sessions, now);
  }

  #checkAcknowledgements(now: Instant): void {
    const maxUnackedMs = MAX_UNACKED_HEARTBEATS * this.#timing.heartbeatMs;
    const { unansweredMs } = this.#segmentHealth.twoWayCheck;
    if (unansweredMs < maxUnackedMs / 2) return;
    // Our heartbeats get no acks. The neighbours may be gone, or may have declared this host failed, so probe another member too.
    this.#probeEscalation.probeRandomMembers(1, this.#sessions, now);
    if (this.#segmentHealth.isPeerIsolated) {
      // That explains the missing acks. As when the peer is down, only a host that releases its VIPs needs a reply from a gateway.
      if (!this.#context.releasesVips()) return;
      this.#probeEscalation.probeGatewaysIfDue(now);
    }
    if (unansweredMs >= maxUnackedMs && this.isConfirmed) this.#segmentHealth.startConfirmation(0, now);
  }

  advance(now: Instant): void {
    // The last peer has left. Do not act on that right after a stall: a queued message may announce another member in this subnet.
    if (this.#didLastPeerLeave && now > this.#stallEndedAt) this.lastPeerLeft();
    for (const session of this.#sessions) this.#connections.connectIfDue(session, now);
    if (!this.isIsolated) for (const session of this.#sessions) this.#advanceSession(session, now);
    const action = this.#segmentHealth.isolation.advance(now);
    if (action === 'isolated') this.#enterIsolation(now);
    else if (action === 'probe-all') this.#probeEscalation.probeAll(this.#sessions, now);
    else if (action === 'probe-lost') this.#probeEscalation.probeBetweenTicks(this.#sessions, now);
    else if (action === 'probe-gateways')
      this.#heartbeatSender.emit({ kind: 'ask-reference', segment: this.key });
    this.#segmentHealth.advance(now);
  }

  deadline(): Instant {
    let earliestAt = this.#segmentHealth.deadline(this.#receivesPulses);
    if (this.isIsolated) return earliestAt;
    for (const session of this.#sessions) {
      const at = session.deadline(this.#timing.directProbeAfterMs);
      if (at < earliestAt) earliestAt = at;
    }
    return earliestAt;
  }

  /** Probes an unresponsive neighbour, and declares it failed if no host reaches it. */
  #advanceSession(session: NeighbourSession, now: Instant): void {
    if (now >= session.verifyUntil) this.#onProcessGone(session, this.isConfirmed, now);
    if (session.phase === 'failed') {
      if (now < session.probeAt) return;
      session.probeAt = after(now, FAILED_PROBE_INTERVAL_MS);
      session.pingSeq = this.#heartbeatSender.nextPingSeq();
      return this.#probeEscalation.probeIndirectly(session, now);
    }
    if (!session.hasHeartbeat || (session.restartUntil !== undefined && now < session.restartUntil)) return;
    const { lastSeenAt } = session;
    const { directProbeAfterMs, indirectProbeAfterMs, indirectProbeMs, probeEveryMs } = this.#timing;
    if (now < (session.phase === 'quiet' ? after(lastSeenAt, directProbeAfterMs) : session.probeAt)) return;
    const indirectAt = after(lastSeenAt, indirectProbeAfterMs);
    session.probeAt = after(now, probeEveryMs);
    if (now < indirectAt && session.phase !== 'probing-indirectly') {
      session.phase = 'probing';
      if (indirectAt < session.probeAt) session.probeAt = indirectAt;
      return this.#probeEscalation.probeDirectly(session, now);
    }
    if (session.phase !== 'probing-indirectly') {
      session.phase = 'probing-indirectly';
      session.indirectSince = now;
      this.#segmentHealth.twoWayCheck.recordProbe(this.#heartbeatSender.seq, now);
      session.pingSeq = this.#heartbeatSender.nextPingSeq();
    }
    if (this.#mayDeclareFailed(session, now)) return this.#declareUnresponsive(session, now);
    session.indirectRounds += 1;
    const failAt = after(session.indirectSince, indirectProbeMs);
    if (now < failAt && failAt < session.probeAt) session.probeAt = failAt;
    this.#probeEscalation.probeIndirectly(session, now);
    // Also probe other members and the gateways until one replies. If none does, our own link is down, and not the neighbour.
    if (this.#segmentHealth.twoWayCheck.repliedUntil < session.indirectSince)
      this.#probeEscalation.probeOtherMachines(session, this.#sessions, now);
  }

  #mayDeclareFailed(session: NeighbourSession, now: Instant): boolean {
    if (now < after(session.indirectSince, this.#timing.indirectProbeMs)) return false;
    if (session.indirectRounds < this.#timing.minIndirectRounds || !this.isConfirmed) return false;
    return this.#segmentHealth.twoWayCheck.repliedUntil >= session.indirectSince;
  }

  #declareUnresponsive(session: NeighbourSession, now: Instant): void {
    const why = session.restartUntil === undefined ? 'silent' : 'restarting';
    this.#declareFailed(
      session,
      { why, lastSeenAt: session.lastSeenAt, lifetimeEndsAt: session.lifetimeEndsAt },
      now,
    );
  }

  #declareFailed(session: NeighbourSession, failure: MemberFailure, now: Instant): void {
    const { member, incarnation } = session;
    const { name } = member;
    session.failure = failure;
    session.phase = 'failed';
    session.probeAt = after(now, FAILED_PROBE_INTERVAL_MS);
    member.hasFailed = true;
    this.#events.push({ kind: 'verdict', name, incarnation, segment: this.key, failure });
    this.#heartbeatSender.emit({ kind: 'report', report: { kind: 'verdict', name, silence: failure } });
    this.syncSessions(now);
  }

  #markRecovered(session: NeighbourSession, now: Instant): void {
    session.failure = undefined;
    session.vouchedAt = now;
    session.stopProbing(now);
    this.#clearFailure(session.member, session.incarnation, now);
  }

  #clearFailure(member: RingMember, incarnation: number, now: Instant): void {
    member.hasFailed = false;
    this.#events.push({ kind: 'revived', name: member.name, incarnation, segment: this.key });
    this.syncSessions(now);
  }

  watchOpened(peer: MemberName): void {
    const session = this.#sessionOf(peer);
    if (session !== undefined) this.#connections.opened(session);
  }

  watchClosed(peer: MemberName, how: CloseReason, now: Instant): void {
    const session = this.#sessionOf(peer);
    if (session === undefined) return;
    const next = this.#connections.closedByPeer(session, how, !this.isIsolated, now);
    // With two hosts, no peer is left to confirm our claims. For a host that keeps its VIPs when isolated, the refusal is enough.
    if (next === 'gone') this.#onProcessGone(session, this.isConfirmed || !this.#context.releasesVips(), now);
    else if (next === 'verify') this.#probeEscalation.probeDirectly(session, now);
  }

  #onProcessGone(session: NeighbourSession, mayDeclare: boolean, now: Instant): void {
    if (!mayDeclare) {
      session.verifyUntil = after(now, this.#timing.probeEveryMs);
      return;
    }
    this.#connections.closeUntilRetry(session, now);
    if (session.phase === 'failed') return;
    const { lastSeenAt, lifetimeEndsAt } = session;
    this.#declareFailed(session, { why: 'process-gone', lastSeenAt, lifetimeEndsAt }, now);
  }

  #sessionOf(name: MemberName): NeighbourSession | undefined {
    for (const session of this.#sessions) if (session.member.name === name) return session;
    return undefined;
  }

  neighbours(): readonly MemberName[] {
    return this.#sessions.map(({ member }) => member.name);
  }

  lastSeen(name: MemberName): SignOfLife | undefined {
    const lastSeenAt = this.ring.get(name)?.lastSeenAt;
    if (lastSeenAt === undefined) return undefined;
    const session = this.#sessionOf(name);
    return {
      segment: this.key,
      lastSeenAt,
      lifetimeEndsAt: session?.hasHeartbeat ? session.lifetimeEndsAt : undefined,
    };
  }

  failure(name: MemberName): MemberFailure | undefined {
    return this.#sessionOf(name)?.failure;
  }

  views(): readonly PeerView[] {
    return this.#sessions.map((session) => viewSession(session, this.key));
  }

  checkInvariants(): void {
    assert(this.#sessions.length <= MAX_NEIGHBOURS, `${this.#sessions.length} neighbours on ${this.key}`);
    this.#segmentHealth.checkInvariants();
    for (const session of this.#sessions) checkSession(session);
  }
}
