import { RecentPauses } from '../../lib/recent-pauses.ts';
import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import { segmentKey } from '../segment-key.ts';
import type { ElectionSettings } from '../settings.ts';
import type {
  Endpoint,
  Member,
  MemberFailure,
  MemberMeta,
  MemberName,
  ReplyEvidence,
  Segment,
  SegmentKey,
} from '../types.ts';
import type { Farewell, Heartbeat, PulseKeyNotice } from '../wire/message.ts';
import { detectorTiming } from './detector-timing.ts';
import type {
  CloseReason,
  DetectorEvent,
  DetectorOptions,
  PeerView,
  PulseUpdate,
  SignOfLife,
  StaleReason,
} from './detector-types.ts';
import { HeartbeatSender } from './heartbeat-sender.ts';
import { type SegmentContext, SegmentDetector } from './segment-detector.ts';

/** A host whose recent stalls add up to this is overloaded. */
const OVERLOAD_STALLS_MS = 1_000;
/** The most that one stall counts towards that. A single long one, such as a VM migration, says nothing about the load. */
const MAX_COUNTED_STALL_MS = 250;

/**
 * Fast failure detection between neighbours: members that are adjacent on the hash ring of a segment (a shared subnet). They exchange
 * heartbeats every few tens of milliseconds, and keep a TCP connection that closes when the process exits. Before declaring a
 * neighbour failed, a host probes it through other members and checks its own health.
 *
 *   segment-detector.ts   one segment: neighbours and failure reports
 *   ring.ts               which members are neighbours
 *   neighbour-session.ts  one neighbour
 *   watch-connections.ts  the TCP connections
 *   segment-health.ts     this host's own health: isolation.ts, two-way-check.ts and confirmation.ts
 *   detector-timing.ts    the timers, and the odds of a false positive
 *
 * All segments share one heartbeat timer, whose phase is random on each host. Mutable; time and randomness are arguments.
 */
export class FailureDetector {
  readonly #settings: ElectionSettings;
  readonly #context: SegmentContext;
  readonly #detectors = new Map<SegmentKey, SegmentDetector>();
  /** Each subnet's detector with this host's address there, as an array for fast iteration at every heartbeat interval. */
  #segmentList: readonly { readonly own: Segment; readonly detector: SegmentDetector }[] = [];
  /** Subnets whose NIC went down while this host had peers there. The value says whether it was still awaiting its first peer. */
  readonly #lostSegments = new Map<SegmentKey, boolean>();
  #events: DetectorEvent[] = [];
  #releasesVips: boolean;
  #lastTickAt: Instant = NEVER;
  #rttMeasuredAt: Instant = instant(0);
  /** When our next pulse (liveness) packet is due; undefined if we send none. Used to detect stalls, as its interval is constant. */
  #pulseDueAt: Instant | undefined;
  #lastEventAt: Instant = instant(0);
  readonly #stalls = new RecentPauses();

  constructor(options: DetectorOptions) {
    this.#settings = options.settings;
    this.#releasesVips = options.settings.isolation === 'release';
    this.#context = {
      heartbeatSender: new HeartbeatSender(options),
      timing: detectorTiming(options.settings),
      takeoverFloorMs: options.settings.takeoverFloorMs,
      random: options.random,
      events: this.#events,
      releasesVips: () => this.#releasesVips,
      hasPendingFailover: options.hasPendingFailover,
    };
  }

  /** Sets whether this host releases its VIPs while isolated. Its heartbeats and `mayRenew()` depend on it. */
  setReleasesVips(releasesVips: boolean): void {
    this.#releasesVips = releasesVips;
  }

  /** Starts and stops failure detection to match this host's subnets (`own`). `members` may or may not include this host. */
  segmentsChanged(own: readonly Segment[], members: ReadonlyMap<MemberName, Member>, now: Instant): void {
    const previous = this.#segmentList;
    const list = own.map((segment) => {
      const key = segmentKey(segment.subnet);
      const existing = this.#detectors.get(key);
      if (existing !== undefined) return { own: segment, detector: existing };
      const detector = new SegmentDetector(key, this.#context, now);
      const isAwaitingFirstPeer = this.#lostSegments.get(key);
      if (isAwaitingFirstPeer !== undefined) detector.beginIsolated(isAwaitingFirstPeer, now);
      this.#lostSegments.delete(key);
      this.#detectors.set(key, detector);
      return { own: segment, detector };
    });
    this.#segmentList = list;
    for (const { detector } of previous) {
      if (list.some((other) => other.detector === detector)) continue;
      detector.closeAll();
      this.#detectors.delete(detector.key);
      if (!detector.hadPeers) continue;
      // Remember a subnet whose NIC went down: this host is isolated there until the NIC is back up and receives a packet.
      if (this.#lostSegments.size < MAX_LOST_SEGMENTS)
        this.#lostSegments.set(detector.key, detector.isAwaitingFirstPeer);
      if (!detector.isIsolated) this.#events.push({ kind: 'isolated', segment: detector.key });
    }
    if (list.length === 0) this.#lastTickAt = NEVER;
    else if (this.#lastTickAt === NEVER)
      this.#lastTickAt = after(now, (this.#context.random() - 1) * this.#settings.heartbeatMs);
    this.#lastEventAt = now;
    this.membersChanged(members.keys(), members, now);
  }

  /** Updates each subnet's neighbours after the members in `names` changed. A name that is not in `members` is forgotten. */
  membersChanged(names: Iterable<MemberName>, members: ReadonlyMap<MemberName, Member>, now: Instant): void {
    const changedDetectors = new Set<SegmentDetector>();
    for (const name of names) {
      if (name === this.#context.heartbeatSender.name) continue;
      const member = members.get(name);
      for (const { own, detector } of this.#segmentList)
        if (updateRing(detector, own, name, member)) changedDetectors.add(detector);
    }
    for (const detector of changedDetectors) detector.syncSessions(now);
  }

  /** Handles a heartbeat that arrived at our IP in the subnet `segment`. `connectionId` is the TCP connection; undefined for UDP. */
  receiveHeartbeat(
    beat: Heartbeat,
    from: Endpoint,
    segment: SegmentKey | undefined,
    connectionId: number | undefined,
    now: Instant,
  ): void {
    if (segment !== beat.segment) return;
    const detector = this.#detectors.get(segment);
    if (detector === undefined) return;
    this.detectStall(now);
    detector.receiveHeartbeat(beat, from, connectionId, now);
  }

  receivePulseKey(notice: PulseKeyNotice, segment: SegmentKey | undefined): void {
    if (segment !== undefined) this.#detectors.get(segment)?.receivePulseKey(notice);
  }

  /** Records an authenticated packet other than a heartbeat. It proves that `name` is alive only in the subnet where it arrived. */
  recordPacket(name: MemberName, segment: SegmentKey | undefined, now: Instant): void {
    if (segment === undefined) return;
    const detector = this.#detectors.get(segment);
    if (detector === undefined) return;
    this.detectStall(now);
    detector.recordPacket(name, now);
  }

  /** Applies the native addon's report that a neighbour's pulse (liveness) packets arrive or have stopped. */
  recordPulse(pulse: PulseUpdate): void {
    this.#detectors.get(pulse.segment)?.recordPulse(pulse);
  }

  /** Records when our next pulse (liveness) packet is due. If that time is long past, this host has stalled. */
  setPulseDue(at: Instant): void {
    this.#pulseDueAt = at;
  }

  /** Handles a SWIM ack. Returns whether it answers a ping that the failure detector sent through another member. */
  receiveAck(seq: number, now: Instant): boolean {
    if (!this.#context.heartbeatSender.isOwnPingSeq(seq)) return false;
    this.detectStall(now);
    for (const { detector } of this.#segmentList) detector.receiveAck(seq, now);
    return true;
  }

  recordGatewayPacket(segment: SegmentKey, isReply: boolean, now: Instant): void {
    this.detectStall(now);
    this.#detectors.get(segment)?.recordGatewayPacket(isReply, now);
  }

  watchOpened(peer: MemberName, segment: SegmentKey, now: Instant): void {
    this.detectStall(now);
    this.#detectors.get(segment)?.watchOpened(peer);
  }

  watchClosed(peer: MemberName, segment: SegmentKey, how: CloseReason, now: Instant): void {
    this.detectStall(now);
    this.#detectors.get(segment)?.watchClosed(peer, how, now);
  }

  /** In every subnet, stops renewing VIPs until a peer has confirmed that this host still owns them. */
  startConfirmations(now: Instant): void {
    for (const { detector } of this.#segmentList) detector.startConfirmation(now);
  }

  /** Makes this host wait for a first packet in the subnet before it adds or renews VIPs there. */
  expectPeers(segment: SegmentKey, now: Instant): void {
    this.#detectors.get(segment)?.expectPeers(now);
  }

  /** Stops waiting for packets in subnets that, according to gossip, no other member is in. */
  stopWaitingWhereAlone(members: ReadonlyMap<MemberName, Member>): void {
    const silentSegments = this.#segmentList.filter(({ detector }) => detector.isSilent);
    if (silentSegments.length === 0) return;
    // Search the members lazily and stop at the first match, because this runs for every change among up to 1,000 members.
    const { name: self } = this.#context.heartbeatSender;
    const hasMember = (matches: (member: Member) => boolean): boolean =>
      members.values().some((member) => member.name !== self && matches(member));
    if (!hasMember(({ state }) => state === 'alive')) return;
    for (const { own, detector } of silentSegments) {
      const isThisSubnet = (segment: Segment): boolean => isSameSubnet(segment, own);
      const isOnSegment = ({ segments, isolatedSegments }: MemberMeta): boolean =>
        segments.some(isThisSubnet) || isolatedSegments?.some(isThisSubnet) === true;
      if (!hasMember(({ state, meta }) => state !== 'left' && isOnSegment(meta))) detector.lastPeerLeft();
    }
  }

  /** Call after sending ARP or NDP probes for a failover. Verifies that this host can send, or unanswered probes would prove nothing. */
  checkTwoWayForFailover(now: Instant): void {
    if (this.#context.hasPendingFailover())
      for (const { detector } of this.#segmentList) detector.checkTwoWay(now);
  }

  receiveFarewell(message: Farewell, now: Instant): void {
    this.detectStall(now);
    for (const { detector } of this.#segmentList) detector.receiveFarewell(message, now);
  }

  advance(now: Instant): void {
    this.detectStall(now);
    if (now >= this.#nextTickAt()) this.#tick(now);
    for (const { detector } of this.#segmentList) detector.advance(now);
  }

  #tick(now: Instant): void {
    const { heartbeatMs } = this.#settings;
    const measuresRtt = now >= after(this.#rttMeasuredAt, HEARTBEATS_PER_RTT_SAMPLE * heartbeatMs);
    if (measuresRtt) this.#rttMeasuredAt = now;
    for (const { detector } of this.#segmentList) detector.tick(measuresRtt, now);
    const due = after(this.#lastTickAt, heartbeatMs);
    this.#lastTickAt = after(due, heartbeatMs) > now ? due : now;
  }

  /** When the next heartbeats are due: every interval, or every IDLE_SLOWDOWN_FACTOR intervals while `isIdle`. */
  #nextTickAt(): Instant {
    const intervals = this.isIdle ? IDLE_SLOWDOWN_FACTOR : 1;
    return after(this.#lastTickAt, intervals * this.#settings.heartbeatMs);
  }

  deadline(): Instant {
    let earliestAt = this.#nextTickAt();
    for (const { detector } of this.#segmentList) {
      const at = detector.deadline();
      if (at < earliestAt) earliestAt = at;
    }
    return earliestAt;
  }

  /** Whether this process has stalled repeatedly in the last seconds. */
  isOverloaded(now: Instant): boolean {
    return (this.#stalls.totalMs(now) ?? 0) >= OVERLOAD_STALLS_MS;
  }

  /** Handles a stall of over `overrunMs`, and returns its length, or else 0. Every event calls this: packets precede timers. */
  detectStall(now: Instant): number {
    this.#lastEventAt = now;
    const lateMs = now - (this.#pulseDueAt ?? this.#nextTickAt());
    if (lateMs <= this.#settings.overrunMs) return 0;
    this.#stalls.add(Math.min(lateMs, MAX_COUNTED_STALL_MS), now);
    if (this.#pulseDueAt !== undefined) this.#pulseDueAt = now;
    this.#lastTickAt = after(now, -this.#settings.heartbeatMs);
    if (this.#segmentList.some(({ detector }) => detector.hadPeers)) {
      this.#context.heartbeatSender.emit({ kind: 'report', report: { kind: 'paused', forMs: lateMs } });
    }
    for (const { detector } of this.#segmentList) detector.resumed(lateMs, now);
    return lateMs;
  }

  takeEvents(): readonly DetectorEvent[] {
    return this.#events.length === 0 ? NO_EVENTS : this.#events.splice(0);
  }

  /** Whether this host may renew the kernel lifetime of its VIPs in the subnet. */
  mayRenew(segment: SegmentKey): boolean {
    return this.#detectors.get(segment)?.mayRenew === true;
  }

  /** The subnets in which this host may have missed changes of VIP ownership, and why. */
  staleSegments(): ReadonlyMap<SegmentKey, StaleReason> {
    const staleSegments = new Map<SegmentKey, StaleReason>();
    for (const { detector } of this.#segmentList) {
      const { key, state } = detector;
      if (state === 'unheard' || state === 'paused') staleSegments.set(key, state);
    }
    return staleSegments;
  }

  /** Whether heartbeats can slow down in every subnet, because the cheaper pulse packets prove liveness and nothing has changed. */
  get isIdle(): boolean {
    if (this.#pulseDueAt === undefined) return false;
    for (const { detector } of this.#segmentList) if (!detector.isIdle(this.#lastEventAt)) return false;
    return true;
  }

  /** Whether the last ban on renewals in the subnet had no other cause than stalls of this process. */
  wasOnlyStalled(segment: SegmentKey): boolean {
    return this.#detectors.get(segment)?.wasOnlyStalled === true;
  }

  hadPeers(segment: SegmentKey): boolean {
    return this.#detectors.get(segment)?.hadPeers === true;
  }

  /** Whether this host is isolated in the subnet: it receives nothing there, or its NIC went down. */
  isIsolated(segment: SegmentKey): boolean {
    return this.#detectors.get(segment)?.isIsolated ?? this.#lostSegments.has(segment);
  }

  get isAnyIsolated(): boolean {
    return this.#lostSegments.size > 0 || this.#segmentList.some(({ detector }) => detector.isIsolated);
  }

  /** Subnets in which this host had peers, and now has no NIC that is up. */
  lostSegments(): IteratorObject<SegmentKey> {
    return this.#lostSegments.keys();
  }

  /** Whether this host expects peers in the subnet, but has received no packet there yet. */
  isAwaitingFirstPeer(segment: SegmentKey): boolean {
    return this.#detectors.get(segment)?.isAwaitingFirstPeer === true;
  }

  /** When this host last proved that its packets reach other machines in the subnet; undefined if it is alone there. */
  replyEvidence(segment: SegmentKey): ReplyEvidence | undefined {
    const until = this.#detectors.get(segment)?.repliedUntil;
    // A host that receives packets but no replies may be unable to send, however small its cluster is.
    const isExpected = this.#releasesVips || !this.isIsolated(segment);
    return until === undefined ? undefined : { until, isExpected };
  }

  /** Whether this host receives packets in the subnet, and is not waiting for a peer to confirm which VIPs it owns. */
  isConfirmed(segment: SegmentKey): boolean {
    return this.#detectors.get(segment)?.isConfirmed === true;
  }

  neighbours(segment: SegmentKey): readonly MemberName[] {
    return this.#detectors.get(segment)?.neighbours() ?? [];
  }

  /** When this host itself last saw the member, ignoring what others gossip about it. */
  lastSeen(name: MemberName): SignOfLife | undefined {
    let last: SignOfLife | undefined;
    for (const { detector } of this.#segmentList) {
      const seen = detector.lastSeen(name);
      if (seen !== undefined && (last === undefined || seen.lastSeenAt > last.lastSeenAt)) last = seen;
    }
    return last;
  }

  /** Why and since when this host considers a neighbour failed; undefined if it does not. */
  failure(name: MemberName, segment: SegmentKey): MemberFailure | undefined {
    return this.#detectors.get(segment)?.failure(name);
  }

  peers(): readonly PeerView[] {
    return this.#segmentList.flatMap(({ detector }) => detector.views());
  }

  checkInvariants(): void {
    for (const { detector } of this.#segmentList) detector.checkInvariants();
  }
}

const NO_EVENTS: readonly DetectorEvent[] = [];
/** The round-trip time to the neighbours is measured once in this many heartbeat intervals. */
const HEARTBEATS_PER_RTT_SAMPLE = 64;
/** While nothing changes, the cheaper pulse packets prove liveness, so full heartbeats are sent this many times less often. */
const IDLE_SLOWDOWN_FACTOR = 200;
/** The most subnets that are remembered after their NIC went down, in case a host's subnets keep changing. */
const MAX_LOST_SEGMENTS = 64;

/** Adds, updates or removes a member in a subnet's hash ring. Returns whether this host's neighbours may have changed. */
function updateRing(
  detector: SegmentDetector,
  own: Segment,
  name: MemberName,
  member: Member | undefined,
): boolean {
  const memberSegment =
    member !== undefined && (member.state === 'alive' || member.state === 'suspect')
      ? member.meta.segments.find((segment) => isSameSubnet(segment, own))
      : undefined;
  if (member !== undefined && memberSegment !== undefined) {
    const { incarnation, state } = member;
    const { endpoint: gossip, lifetimeMs } = member.meta;
    const to = memberSegment.ip === gossip.ip ? gossip : { ip: memberSegment.ip, port: gossip.port };
    return detector.ring.put({
      name,
      to,
      gossipEndpoint: gossip,
      incarnation,
      isAlive: state === 'alive',
      lifetimeMs,
    });
  }
  // A live member that no longer lists this subnet has left it on purpose. An isolated member has not, and is still probed.
  const isolatedSegment = member?.meta.isolatedSegments?.find((segment) => isSameSubnet(segment, own));
  const hasLeft = member?.state === 'left' || (member?.state === 'alive' && isolatedSegment === undefined);
  const port = member?.meta.endpoint.port;
  return detector.remove(
    name,
    hasLeft,
    isolatedSegment && port ? { ip: isolatedSegment.ip, port } : undefined,
  );
}

function isSameSubnet(left: Segment, right: Segment): boolean {
  return left.subnet.length === right.subnet.length && left.subnet.network === right.subnet.network;
}
