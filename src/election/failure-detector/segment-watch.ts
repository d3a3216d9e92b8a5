import { assert } from '../../lib/assert.ts';
import type { Random } from '../../lib/prng.ts';
import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { Endpoint, MemberName, SegmentKey, Silence } from '../types.ts';
import type { Farewell, Heartbeat, PulseKeyNotice } from '../wire/message.ts';
import type { HeartbeatSender } from './heartbeat-sender.ts';
import { checkSession, NeighbourSession, viewSession } from './neighbour-session.ts';
import { ProbeEscalation } from './probe-escalation.ts';
import { NEIGHBOUR_LIMIT, Ring, type RingMember } from './ring.ts';
import { SegmentHealth } from './segment-health.ts';
import { WatchConnections } from './watch-connections.ts';
import type { WatchTiming } from './watch-timing.ts';
import type { PeerView, PulseHeard, SegmentState, SignOfLife, WatchEnd, WatchEvent } from './watch-types.ts';

/**
 * Failure detection on one segment. Hot path: each packet touches one `NeighbourSession` and allocates nothing. A neighbour is
 * declared failed only if this host is neither isolated nor unconfirmed, and another host has replied since indirect probing began.
 * If no host replies for long, this host's own claims become unconfirmed.
 */

/** Delay before connecting to a new neighbour, because the ring may still change. */
const OPEN_DELAY_MS = 200;
/** After a neighbour's request over TCP, it also gets heartbeats over TCP for this long. */
const TCP_HOLD_MS = 5_000;
/** How often a failed neighbour is probed. */
const RECHECK_MS = 1_000;
export const VOUCH_PAUSE_MS = 100;
/** If packets arrive but this many of our heartbeats get no acknowledgement, our packets are probably being lost. */
const MUTE_TICKS = 20;

export type SegmentContext = {
  readonly heartbeatSender: HeartbeatSender;
  readonly timing: WatchTiming;
  readonly takeoverFloorMs: number;
  readonly random: Random;
  readonly events: WatchEvent[];
  readonly releases: () => boolean;
  /** Whether a failover to this host is pending. */
  readonly isTakingOver: () => boolean;
};

export class SegmentWatch {
  readonly key: SegmentKey;
  readonly ring: Ring;
  readonly #context: SegmentContext;
  readonly #timing: WatchTiming;
  readonly #heartbeatSender: HeartbeatSender;
  readonly #events: WatchEvent[];
  readonly #segmentHealth: SegmentHealth;
  readonly #probeEscalation: ProbeEscalation;
  readonly #connections: WatchConnections;
  #sessions: readonly NeighbourSession[] = [];
  /** Whether the last removed member left the segment gracefully. */
  #hasLeft = false;
  #wokeAt: Instant = instant(0);

  constructor(key: SegmentKey, context: SegmentContext, now: Instant) {
    this.key = key;
    this.#context = context;
    this.#timing = context.timing;
    this.#heartbeatSender = context.heartbeatSender;
    this.#events = context.events;
    this.ring = new Ring(key, context.heartbeatSender.name);
    this.#connections = new WatchConnections(key, context.heartbeatSender, context.random);
    this.#segmentHealth = new SegmentHealth({ ...context, key, ask: (at) => this.#askForClaims(at) }, now);
    const { isolation } = this.#segmentHealth;
    const { indirect } = context.timing;
    this.#probeEscalation = new ProbeEscalation({ ...context, key, ring: this.ring, isolation, indirect });
  }

  get state(): SegmentState {
    return this.#segmentHealth.state;
  }

  get isolated(): boolean {
    return this.#segmentHealth.isolation.isolated;
  }

  /** Whether peers are expected on this segment, but no packets arrive. */
  get isSilent(): boolean {
    return this.isolated || this.isNeverHeard;
  }

  get isNeverHeard(): boolean {
    return this.#segmentHealth.isolation.isNeverHeard;
  }

  get confirmed(): boolean {
    return this.#segmentHealth.isConfirmed;
  }

  get answeredUntil(): Instant | undefined {
    return this.#segmentHealth.answeredUntil;
  }

  get hadPeers(): boolean {
    return this.#segmentHealth.isolation.hadPeers;
  }

  /** Whether heartbeats can slow down: every neighbour's pulse packets arrive, and a heartbeat would carry nothing new. */
  isCalm(now: Instant): boolean {
    if (!this.confirmed || this.#context.isTakingOver() || this.#segmentHealth.answers.isWaiting)
      return false;
    for (const session of this.#sessions)
      if (!session.isCalm(now) || !this.#isInformed(session, now)) return false;
    return true;
  }

  get #isPulsing(): boolean {
    return this.#sessions.some(({ isPulsing }) => isPulsing);
  }

  #isInformed({ ackedSeq, theirTable }: NeighbourSession, now: Instant): boolean {
    return (
      this.#heartbeatSender.hasAdvertised(ackedSeq, now) && theirTable === this.#heartbeatSender.tableDigest
    );
  }

  /** The NIC is back up. This host counts as isolated until a packet arrives. `isAwaitingFirstPeer`: none ever has. */
  beginIsolated(isNeverHeard: boolean, now: Instant): void {
    if (isNeverHeard) this.expectPeers(now);
    this.#segmentHealth.isolation.begin();
  }

  /** Peers are expected here, so the segment is trusted only after a packet has arrived. */
  expectPeers(now: Instant): void {
    this.#segmentHealth.isolation.expectPeers(now);
  }

  heartbeat(beat: Heartbeat, from: Endpoint, connection: number | undefined, now: Instant): void {
    const session = this.#session(beat.from);
    const isLate = connection !== undefined && session?.isLate(beat.ackSeq, now) === true;
    if (!isLate) this.#heard(true, now);
    this.#segmentHealth.answers.acknowledged(beat.ackSeq, this.#heartbeatSender.seq, session?.sentSeq, now);
    if (session === undefined) return this.#fromStranger(beat, from, connection, now);
    if (!isLate) session.heard(now);
    const gapMs = session.takeGap();
    if (session.isNews(beat.seq)) this.#learn(session, beat, gapMs, now);
    if (connection === undefined) {
      session.udpHeardAt = now;
      session.udpLost = false;
    } else this.#overTcp(session, beat, now);
    session.armed = true;
    if (beat.ackSeq > session.ackedSeq && beat.ackSeq <= this.#heartbeatSender.seq)
      this.#acked(session, beat, now);
    if (!isLate && !beat.isolated) {
      if (session.phase === 'failed') this.#revive(session, now);
      if (!session.member.alive) this.#vouch(session, now);
    }
    // After a long gap the neighbour may have stalled without noticing. Reply at once, because the reply reports the gap.
    if (beat.urgent || gapMs > this.#timing.isolationMs)
      this.#probeEscalation.answer(session, connection, now);
  }

  /** Records a peer's packet other than a heartbeat. */
  heard(name: MemberName, now: Instant): void {
    this.#heard(true, now);
    const member = this.ring.get(name);
    if (member !== undefined) member.heardAt = now;
    this.#session(name)?.heard(now);
  }

  pulseKey({ from, key, asks }: PulseKeyNotice): void {
    const session = this.#session(from);
    if (session === undefined) return;
    if (asks) this.#heartbeatSender.sendPulseKey(session.member.to, this.key, false);
    if (key === session.pulseKey) return;
    session.pulseKey = key;
    this.#updatePulses();
  }

  pulsed({ name, at, gapMs, isLost }: PulseHeard): void {
    const session = this.#session(name);
    if (session === undefined) return;
    let silentMs = 0;
    if (at !== undefined) {
      if (at > this.#segmentHealth.isolation.heardAt) this.#heard(true, at);
      silentMs = session.pulsed(at, gapMs);
    }
    session.isPulsing = !isLost;
    if (isLost || at === undefined) return;
    if (!session.member.alive && session.letGoSince === undefined) this.#vouch(session, at);
    // The neighbour may not know that it stalled or was declared failed. An urgent heartbeat notifies it and forces a reply.
    const mayNotKnow = session.phase === 'failed' || silentMs > this.#timing.isolationMs;
    if (mayNotKnow && at - session.urgentAt >= this.#timing.heartbeatMs)
      this.#probeEscalation.send(session, true, at);
  }

  referenceHeard(isReply: boolean, now: Instant): void {
    if (isReply) this.#segmentHealth.answers.byReference(now);
    this.#heard(false, now);
  }

  /** A relay reached the target of ping-request `pingSeq`. Ignored if the request belongs to another segment. */
  acked(pingSeq: number, now: Instant): void {
    for (const session of this.#sessions) {
      if (session.pingSeq !== pingSeq) continue;
      session.member.heardAt = now;
      if (session.phase !== 'failed') session.calm(now);
      else if (session.silence?.why === 'silent') this.#revive(session, now);
      return;
    }
  }

  farewell(message: Farewell, now: Instant): void {
    const session = this.#session(message.from);
    // A farewell from an older incarnation may be delayed or replayed, and does not excuse the current silence.
    if (session === undefined || message.incarnation < session.incarnation) return;
    session.excuse(message, this.#context.takeoverFloorMs, now);
    // The TCP close arrives on another socket, and may have been read before the farewell.
    if (session.connection === 'verifying') this.#connections.closeForNow(session, now);
  }

  #learn(session: NeighbourSession, beat: Heartbeat, gapMs: number, now: Instant): void {
    const { letGoMs } = this.#timing;
    session.peerSeq = beat.seq;
    session.gapMs = gapMs;
    session.theirDigest = beat.ownDigest;
    session.theirTable = beat.tableDigest;
    session.heardLifetime(beat.lifetimeLeftMs, now);
    session.excusedUntil = undefined;
    if (beat.incarnation > session.incarnation) session.incarnation = beat.incarnation;
    if (!beat.isolated) session.letGoSince = undefined;
    else if (session.letGoSince === undefined) session.letGoSince = now;
    else if (now - session.letGoSince >= letGoMs && this.confirmed && session.phase !== 'failed') {
      this.#judge(session, { why: 'isolated', lastHeardAt: now, lifetimeEndsAt: now }, now);
    }
  }

  #overTcp(session: NeighbourSession, beat: Heartbeat, now: Instant): void {
    if (beat.urgent) session.tcpUntil = after(now, TCP_HOLD_MS);
    if (session.udpLost || now - session.udpHeardAt < this.#timing.inquireAfterMs) return;
    session.udpLost = true;
    const report = { kind: 'udp-lost', name: session.member.name, segment: this.key } as const;
    this.#heartbeatSender.push({ kind: 'report', report });
  }

  #acked(session: NeighbourSession, beat: Heartbeat, now: Instant): void {
    const knownSeq = session.ackedSeq;
    session.ackedSeq = beat.ackSeq;
    if (beat.ackSeq === session.urgentSeq) session.measured(now - session.urgentAt);
    if (session.connection === 'verifying' && beat.ackSeq >= session.verifySeq)
      this.#connections.closeForNow(session, now);
    this.#segmentHealth.acknowledged(beat, knownSeq, session.member, now);
  }

  #fromStranger(beat: Heartbeat, from: Endpoint, connection: number | undefined, now: Instant): void {
    const member = this.ring.get(beat.from);
    if (member !== undefined) member.heardAt = now;
    if (member?.silent === true && !beat.isolated) this.#pardon(member, beat.incarnation, now);
    this.#segmentHealth.acknowledgedByStranger(beat, member, now);
    if (beat.urgent) this.#probeEscalation.answerStranger(beat, from, connection, now);
  }

  #vouch(session: NeighbourSession, now: Instant): void {
    if (session.vouchedAt !== undefined && now - session.vouchedAt < VOUCH_PAUSE_MS) return;
    session.vouchedAt = now;
    this.#events.push({ kind: 'vouched', name: session.member.name, segment: this.key });
  }

  #heard(isPeer: boolean, now: Instant): void {
    const afterMs = this.#segmentHealth.heard(isPeer, now);
    if (afterMs === undefined) return;
    // After an isolation shorter than the detection time, keep monitoring the neighbours. After a longer one, wait for their next heartbeat.
    const isMoment = afterMs < this.#timing.verdictMs;
    for (const session of this.#sessions) isMoment ? session.woke(now) : session.disarm(now);
    this.#segmentHealth.returned(afterMs, now);
  }

  /** This host stalled for `forMs`, by its own clock. */
  woke(forMs: number, now: Instant): void {
    this.#wokeAt = now;
    for (const session of this.#sessions) session.woke(now);
    this.#segmentHealth.woke(forMs, now);
  }

  /** Starts a confirmation of this host's claims, unless one is running or the segment never had peers. */
  doubt(now: Instant): void {
    if (this.confirmed && this.hadPeers) this.#segmentHealth.doubt(0, now);
  }

  #askForClaims(now: Instant): void {
    this.#probeEscalation.sendAll(this.#sessions, true, now);
    this.#probeEscalation.strangers(1, this.#sessions, now);
    // After a long isolation all peers seem dead, but one of them may own our VIPs by now.
    if (this.#sessions.length === 0) this.#probeEscalation.allFormer(now);
  }

  #isolate(now: Instant): void {
    for (const session of this.#sessions)
      if (session.connection === 'verifying') this.#connections.closeForNow(session, now);
    this.#segmentHealth.isolated();
  }

  /** Opens and closes sessions to match the current neighbours. Call after `ring` changes. */
  relink(now: Instant): void {
    const neighbours = this.ring.neighbours();
    const kept = this.#sessions;
    if (neighbours.length === kept.length && kept.every(({ member }) => neighbours.includes(member))) return;
    for (const session of kept)
      if (!neighbours.includes(session.member)) this.#connections.close(session, NEVER);
    this.#sessions = neighbours.map((member) => {
      const known = kept.find((session) => session.member === member);
      if (known !== undefined) return known;
      member.silent = false;
      const session = new NeighbourSession(member, this.#timing.verdictMs, after(now, OPEN_DELAY_MS), now);
      this.#probeEscalation.send(session, true, now);
      return session;
    });
    this.#updatePulses();
  }

  #updatePulses(): void {
    const neighbours = this.#sessions.map(({ member: { name, to }, pulseKey: key }) => ({ name, to, key }));
    this.#heartbeatSender.push({ kind: 'pulse', segment: this.key, neighbours });
  }

  /**
   * Removes a member from the ring, and returns whether it was there. Unless it left gracefully, its address `to` is remembered: an
   * isolated host sees all peers die, and must probe them to notice the recovery.
   */
  remove(name: MemberName, left: boolean, to: Endpoint | undefined): boolean {
    const member = this.ring.get(name);
    if (!left) this.#probeEscalation.remember(name, member?.to ?? to);
    if (member === undefined) return false;
    this.ring.remove(name);
    // An isolated host cannot tell whether it is alone, because members that seem dead may only be unreachable.
    this.#hasLeft = left && !this.isSilent;
    return true;
  }

  /** The last peer has left gracefully, so silence is normal from now on. */
  leftAlone(): void {
    this.#hasLeft = false;
    if (this.ring.size === 0) this.#segmentHealth.leftAlone();
  }

  closeAll(): void {
    for (const session of this.#sessions) this.#connections.close(session, NEVER);
    this.#sessions = [];
    this.#updatePulses();
  }

  /** Sends a heartbeat to each neighbour. `measuresRtt` requests an immediate reply. */
  tick(measures: boolean, now: Instant): void {
    const isTakingOver = this.#context.isTakingOver();
    const pressing =
      !this.confirmed || measures || (this.#segmentHealth.answers.isWaiting && this.#isPulsing);
    for (const session of this.#sessions) {
      const isWaitedFor = session.isPulsing && !this.#isInformed(session, now);
      if (!isTakingOver) this.#probeEscalation.send(session, pressing || !session.armed || isWaitedFor, now);
    }
    if (isTakingOver) this.askWhoHears(now);
    if (!this.isolated) return this.#listenForAnswers(now);
    this.#probeEscalation.farAndWide(this.#sessions, now);
    // An isolated host that keeps its VIPs may be a duplicate owner. It probes twice as often, to notice the recovery sooner.
    if (!this.#context.releases())
      this.#segmentHealth.isolation.seekAt(after(now, this.#timing.heartbeatMs / 2));
  }

  /** Checks that our packets arrive. Otherwise an unanswered ARP or NDP probe does not prove that a VIP is free. */
  askWhoHears(now: Instant): void {
    this.#segmentHealth.answers.ask(this.#heartbeatSender.seq, now);
    this.#probeEscalation.witnesses(undefined, this.#sessions, now);
  }

  #listenForAnswers(now: Instant): void {
    const muteMs = MUTE_TICKS * this.#timing.heartbeatMs;
    const { unansweredMs } = this.#segmentHealth.answers;
    if (unansweredMs < muteMs / 2) return;
    // The neighbours may be gone, or may have declared this host failed, so probe other members too.
    this.#probeEscalation.strangers(1, this.#sessions, now);
    if (unansweredMs >= muteMs && this.confirmed) this.#segmentHealth.doubt(0, now);
  }

  advance(now: Instant): void {
    // Not in `remove()`, and not in the step that noticed a stall: a queued message may name another member on this segment.
    if (this.#hasLeft && now > this.#wokeAt) this.leftAlone();
    for (const session of this.#sessions) this.#connections.maintain(session, now);
    if (!this.isolated) for (const session of this.#sessions) this.#attend(session, now);
    const due = this.#segmentHealth.isolation.advance(now);
    if (due === 'isolated') this.#isolate(now);
    else if (due === 'ask') this.#probeEscalation.anybody(this.#sessions, now);
    else if (due === 'seek') this.#probeEscalation.seek(this.#sessions, now);
    else if (due === 'greet') this.#heartbeatSender.push({ kind: 'ask-reference', segment: this.key });
    this.#segmentHealth.advance(now);
  }

  deadline(): Instant {
    let first = this.#segmentHealth.deadline(this.#isPulsing);
    if (this.isolated) return first;
    for (const session of this.#sessions) {
      const at = session.deadline(this.#timing.nudgeAfterMs);
      if (at < first) first = at;
    }
    return first;
  }

  /** Probes an unresponsive neighbour, and declares it failed if no host reaches it. */
  #attend(session: NeighbourSession, now: Instant): void {
    if (now >= session.verifyUntil) this.#gone(session, now);
    if (session.phase === 'failed') {
      if (now < session.askAt) return;
      session.askAt = after(now, RECHECK_MS);
      session.pingSeq = this.#heartbeatSender.nextPing();
      return this.#probeEscalation.inquire(session, now);
    }
    if (!session.armed || (session.excusedUntil !== undefined && now < session.excusedUntil)) return;
    const { lastHeardAt } = session;
    const { nudgeAfterMs, inquireAfterMs, inquiryMs, everyMs } = this.#timing;
    if (now < after(lastHeardAt, nudgeAfterMs) || (session.phase !== 'quiet' && now < session.askAt)) return;
    const inquireAt = after(lastHeardAt, inquireAfterMs);
    session.askAt = after(now, everyMs);
    if (now < inquireAt) {
      session.phase = 'probing';
      if (inquireAt < session.askAt) session.askAt = inquireAt;
      return this.#probeEscalation.nudge(session, now);
    }
    if (session.phase !== 'probing-indirectly') {
      session.phase = 'probing-indirectly';
      session.inquiredAt = now;
      this.#segmentHealth.answers.ask(this.#heartbeatSender.seq, now);
      session.pingSeq = this.#heartbeatSender.nextPing();
    }
    if (this.#mayJudge(session, now)) return this.#judgeSilent(session, now);
    session.inquirySlots += 1;
    const judgeAt = after(session.inquiredAt, inquiryMs);
    if (now < judgeAt && judgeAt < session.askAt) session.askAt = judgeAt;
    this.#probeEscalation.inquire(session, now);
    // Declare the neighbour failed only if another peer has replied. Otherwise our own link may be down.
    if (this.#segmentHealth.answers.until < session.inquiredAt)
      this.#probeEscalation.witnesses(session, this.#sessions, now);
  }

  #mayJudge(session: NeighbourSession, now: Instant): boolean {
    if (now < after(session.inquiredAt, this.#timing.inquiryMs)) return false;
    if (session.inquirySlots < this.#timing.inquirySlots || !this.confirmed) return false;
    return this.#segmentHealth.answers.until >= session.inquiredAt;
  }

  #judgeSilent(session: NeighbourSession, now: Instant): void {
    const why = session.excusedUntil === undefined ? 'silent' : 'restarting';
    this.#judge(
      session,
      { why, lastHeardAt: session.lastHeardAt, lifetimeEndsAt: session.lifetimeEndsAt },
      now,
    );
  }

  #judge(session: NeighbourSession, silence: Silence, now: Instant): void {
    const { member, incarnation } = session;
    const { name } = member;
    session.silence = silence;
    session.phase = 'failed';
    session.askAt = after(now, RECHECK_MS);
    member.silent = true;
    this.#events.push({ kind: 'verdict', name, incarnation, segment: this.key, silence });
    this.#heartbeatSender.push({ kind: 'report', report: { kind: 'verdict', name, silence } });
    this.relink(now);
  }

  #revive(session: NeighbourSession, now: Instant): void {
    session.silence = undefined;
    session.vouchedAt = now;
    session.calm(now);
    this.#pardon(session.member, session.incarnation, now);
  }

  #pardon(member: RingMember, incarnation: number, now: Instant): void {
    member.silent = false;
    this.#events.push({ kind: 'revived', name: member.name, incarnation, segment: this.key });
    this.relink(now);
  }

  watchOpened(peer: MemberName): void {
    const session = this.#session(peer);
    if (session !== undefined) this.#connections.opened(session);
  }

  watchClosed(peer: MemberName, how: WatchEnd, now: Instant): void {
    const session = this.#session(peer);
    if (session === undefined) return;
    const next = this.#connections.ended(session, how, !this.isolated, now);
    if (next === 'gone') this.#gone(session, now);
    else if (next === 'verify') this.#probeEscalation.nudge(session, now);
  }

  #gone(session: NeighbourSession, now: Instant): void {
    if (!this.confirmed) {
      session.verifyUntil = after(now, this.#timing.everyMs);
      return;
    }
    this.#connections.closeForNow(session, now);
    if (session.phase === 'failed') return;
    const { lastHeardAt, lifetimeEndsAt } = session;
    this.#judge(session, { why: 'process-gone', lastHeardAt, lifetimeEndsAt }, now);
  }

  #session(name: MemberName): NeighbourSession | undefined {
    for (const session of this.#sessions) if (session.member.name === name) return session;
    return undefined;
  }

  neighbours(): readonly MemberName[] {
    return this.#sessions.map(({ member }) => member.name);
  }

  lastHeard(name: MemberName): SignOfLife | undefined {
    const lastHeardAt = this.ring.get(name)?.heardAt;
    if (lastHeardAt === undefined) return undefined;
    const session = this.#session(name);
    return {
      segment: this.key,
      lastHeardAt,
      lifetimeEndsAt: session?.armed ? session.lifetimeEndsAt : undefined,
    };
  }

  silence(name: MemberName): Silence | undefined {
    return this.#session(name)?.silence;
  }

  views(): readonly PeerView[] {
    return this.#sessions.map((session) => viewSession(session, this.key));
  }

  checkInvariants(): void {
    assert(this.#sessions.length <= NEIGHBOUR_LIMIT, `${this.#sessions.length} neighbours on ${this.key}`);
    this.#segmentHealth.checkInvariants();
    for (const session of this.#sessions) checkSession(session);
  }
}
