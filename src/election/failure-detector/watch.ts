import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import { segmentKey } from '../segment-key.ts';
import type { ElectionSettings } from '../settings.ts';
import type {
  Answered,
  Endpoint,
  Member,
  MemberMeta,
  MemberName,
  Segment,
  SegmentKey,
  Silence,
} from '../types.ts';
import type { Farewell, Heartbeat, PulseKeyNotice } from '../wire/message.ts';
import { HeartbeatSender } from './heartbeat-sender.ts';
import { type SegmentContext, SegmentWatch } from './segment-watch.ts';
import { watchTiming } from './watch-timing.ts';
import type {
  Doubt,
  PeerView,
  PulseHeard,
  SignOfLife,
  WatchEnd,
  WatchEvent,
  WatchOptions,
} from './watch-types.ts';

/**
 * Fast failure detection between neighbours on a segment. They exchange heartbeats every few tens of milliseconds, and keep a TCP
 * connection that closes when the process exits. Before declaring a neighbour failed, a host probes it through other members and
 * checks its own health.
 *
 *   segment-watch.ts      one segment: neighbours and failure reports
 *   ring.ts               which members are neighbours
 *   neighbour-session.ts  one neighbour
 *   watch-connections.ts  the TCP connections
 *   segment-health.ts     this host's own health: isolation.ts, two-way-check.ts and confirmation.ts
 *   watch-timing.ts       the timers, and the odds of a false positive
 *
 * All segments share one tick, whose phase is random on each host. Mutable; time and randomness are arguments.
 */
export class Watch {
  readonly #settings: ElectionSettings;
  readonly #context: SegmentContext;
  readonly #segments = new Map<SegmentKey, SegmentWatch>();
  /** The segments as an array, with this host's own address on each, for fast iteration at every tick. */
  #list: readonly { readonly own: Segment; readonly watch: SegmentWatch }[] = [];
  /** Segments that this host lost while it had peers there. True if it was still waiting for the first one. */
  readonly #left = new Map<SegmentKey, boolean>();
  #events: WatchEvent[] = [];
  #releases: boolean;
  /** When the last heartbeats were sent or due; NEVER without a segment. */
  #tickedAt: Instant = NEVER;
  #measuredAt: Instant = instant(0);
  /** When our next pulse packet is due; undefined if we send none. Unlike heartbeats, pulse packets never slow down. */
  #pulseDueAt: Instant | undefined;
  /** The time of the last event. */
  #now: Instant = instant(0);

  constructor(options: WatchOptions) {
    this.#settings = options.settings;
    this.#releases = options.settings.isolation === 'release';
    this.#context = {
      heartbeatSender: new HeartbeatSender(options),
      timing: watchTiming(options.settings),
      takeoverFloorMs: options.settings.takeoverFloorMs,
      random: options.random,
      events: this.#events,
      releases: () => this.#releases,
      isTakingOver: options.isTakingOver,
    };
  }

  /** Sets whether this host releases its VIPs while isolated. Its heartbeats and `mayRenew()` depend on it. */
  setReleases(releases: boolean): void {
    this.#releases = releases;
  }

  /** `own`: this host's current segments. `members`: all known members, with or without this host. */
  segmentsChanged(own: readonly Segment[], members: ReadonlyMap<MemberName, Member>, now: Instant): void {
    const before = this.#list;
    const list = own.map((segment) => {
      const key = segmentKey(segment.subnet);
      const known = this.#segments.get(key);
      if (known !== undefined) return { own: segment, watch: known };
      const watch = new SegmentWatch(key, this.#context, now);
      const isNeverHeard = this.#left.get(key);
      if (isNeverHeard !== undefined) watch.beginIsolated(isNeverHeard, now);
      this.#left.delete(key);
      this.#segments.set(key, watch);
      return { own: segment, watch };
    });
    this.#list = list;
    for (const { watch } of before) {
      if (list.some((other) => other.watch === watch)) continue;
      watch.closeAll();
      this.#segments.delete(watch.key);
      if (!watch.hadPeers) continue;
      // A NIC without carrier counts as isolated until it is back up and receives a packet.
      if (this.#left.size < SEGMENTS_REMEMBERED) this.#left.set(watch.key, watch.isNeverHeard);
      if (!watch.isolated) this.#events.push({ kind: 'isolated', segment: watch.key });
    }
    if (list.length === 0) this.#tickedAt = NEVER;
    else if (this.#tickedAt === NEVER)
      this.#tickedAt = after(now, (this.#context.random() - 1) * this.#settings.heartbeatMs);
    this.#now = now;
    this.membersChanged(members.keys(), members, now);
  }

  /** `names`: the members that may have changed. One that is missing from `members` is forgotten. */
  membersChanged(names: Iterable<MemberName>, members: ReadonlyMap<MemberName, Member>, now: Instant): void {
    const touched = new Set<SegmentWatch>();
    for (const name of names) {
      if (name === this.#context.heartbeatSender.name) continue;
      const member = members.get(name);
      for (const { own, watch } of this.#list) if (place(watch, own, name, member)) touched.add(watch);
    }
    for (const watch of touched) watch.relink(now);
  }

  /** Handles a heartbeat sent to our address on `segment`. `connection` is undefined for UDP. */
  heartbeat(
    beat: Heartbeat,
    from: Endpoint,
    segment: SegmentKey | undefined,
    connection: number | undefined,
    now: Instant,
  ): void {
    if (segment !== beat.segment) return;
    const watch = this.#segments.get(segment);
    if (watch === undefined) return;
    this.notice(now);
    watch.heartbeat(beat, from, connection, now);
  }

  pulseKey(notice: PulseKeyNotice, segment: SegmentKey | undefined): void {
    if (segment !== undefined) this.#segments.get(segment)?.pulseKey(notice);
  }

  /** Records any other authenticated packet. It proves liveness only on the segment where it arrived. */
  heard(name: MemberName, segment: SegmentKey | undefined, now: Instant): void {
    if (segment === undefined) return;
    const watch = this.#segments.get(segment);
    if (watch === undefined) return;
    this.notice(now);
    watch.heard(name, now);
  }

  /** Applies an update from the native pulse code, which reports lost pulse packets at once and so replaces a timer. */
  pulsed(pulse: PulseHeard): void {
    this.#segments.get(pulse.segment)?.pulsed(pulse);
  }

  /** Records when our next pulse packet is due. A late one shows that this host stalled. */
  pulseDue(at: Instant): void {
    this.#pulseDueAt = at;
  }

  /** Handles an ack. Returns whether it belongs to one of the failure detector's ping-requests. */
  acked(seq: number, now: Instant): boolean {
    if (!this.#context.heartbeatSender.isPing(seq)) return false;
    this.notice(now);
    for (const { watch } of this.#list) watch.acked(seq, now);
    return true;
  }

  referenceHeard(segment: SegmentKey, isReply: boolean, now: Instant): void {
    this.notice(now);
    this.#segments.get(segment)?.referenceHeard(isReply, now);
  }

  watchOpened(peer: MemberName, segment: SegmentKey, now: Instant): void {
    this.notice(now);
    this.#segments.get(segment)?.watchOpened(peer);
  }

  watchClosed(peer: MemberName, segment: SegmentKey, how: WatchEnd, now: Instant): void {
    this.notice(now);
    this.#segments.get(segment)?.watchClosed(peer, how, now);
  }

  /** Starts a confirmation of this host's claims on every segment. */
  doubtAll(now: Instant): void {
    for (const { watch } of this.#list) watch.doubt(now);
  }

  /** Peers are expected on the segment, so it is trusted only after a packet has arrived. */
  expectPeers(segment: SegmentKey, now: Instant): void {
    this.#segments.get(segment)?.expectPeers(now);
  }

  /** Stops waiting for peers on silent segments that no other member has. */
  findLonely(members: ReadonlyMap<MemberName, Member>): void {
    const silent = this.#list.filter(({ watch }) => watch.isSilent);
    if (silent.length === 0) return;
    // With 1,000 members this runs for each change, so stop at the first match.
    const { name: self } = this.#context.heartbeatSender;
    const has = (isSought: (member: Member) => boolean): boolean =>
      members.values().some((member) => member.name !== self && isSought(member));
    if (!has(({ state }) => state === 'alive')) return;
    for (const { own, watch } of silent) {
      const isHere = (segment: Segment): boolean => isSameSubnet(segment, own);
      const hasPart = ({ segments, cutOff }: MemberMeta): boolean =>
        segments.some(isHere) || cutOff?.some(isHere) === true;
      if (!has(({ state, meta }) => state !== 'left' && hasPart(meta))) watch.leftAlone();
    }
  }

  /** Call after the ARP or NDP probes for a failover: checks that our packets arrive. */
  takingOver(now: Instant): void {
    if (this.#context.isTakingOver()) for (const { watch } of this.#list) watch.askWhoHears(now);
  }

  farewell(message: Farewell, now: Instant): void {
    this.notice(now);
    for (const { watch } of this.#list) watch.farewell(message, now);
  }

  advance(now: Instant): void {
    this.notice(now);
    if (now >= this.#tickAt()) this.#tick(now);
    for (const { watch } of this.#list) watch.advance(now);
  }

  #tick(now: Instant): void {
    const { heartbeatMs } = this.#settings;
    const measures = now >= after(this.#measuredAt, MEASURE_BEATS * heartbeatMs);
    if (measures) this.#measuredAt = now;
    for (const { watch } of this.#list) watch.tick(measures, now);
    const due = after(this.#tickedAt, heartbeatMs);
    this.#tickedAt = after(due, heartbeatMs) > now ? due : now;
  }

  /** When the next heartbeats are due: every interval, or every IDLE_INTERVALS intervals while `isIdle`. */
  #tickAt(): Instant {
    const beats = this.isCalm ? CALM_BEATS : 1;
    return after(this.#tickedAt, beats * this.#settings.heartbeatMs);
  }

  deadline(): Instant {
    let first = this.#tickAt();
    for (const { watch } of this.#list) {
      const at = watch.deadline();
      if (at < first) first = at;
    }
    return first;
  }

  /**
   * Returns whether this host stalled: a heartbeat or pulse packet is over `overrunMs` late. Every event checks this, because queued
   * packets are read before the timer fires.
   */
  notice(now: Instant): boolean {
    this.#now = now;
    const lateMs = now - (this.#pulseDueAt ?? this.#tickAt());
    if (lateMs <= this.#settings.overrunMs) return false;
    if (this.#pulseDueAt !== undefined) this.#pulseDueAt = now;
    this.#tickedAt = after(now, -this.#settings.heartbeatMs);
    if (this.#list.some(({ watch }) => watch.hadPeers)) {
      this.#context.heartbeatSender.push({ kind: 'report', report: { kind: 'paused', forMs: lateMs } });
    }
    for (const { watch } of this.#list) watch.woke(lateMs, now);
    return true;
  }

  /** Returns and clears the pending events. */
  take(): readonly WatchEvent[] {
    return this.#events.length === 0 ? NONE : this.#events.splice(0);
  }

  /** Whether this host may renew VIPs on the segment. */
  mayRenew(segment: SegmentKey): boolean {
    const state = this.#segments.get(segment)?.state;
    return state === 'trusted' || (state === 'isolated' && !this.#releases);
  }

  /** The segments on which this host's view may be stale, and why. */
  doubts(): ReadonlyMap<SegmentKey, Doubt> {
    const doubts = new Map<SegmentKey, Doubt>();
    for (const { watch } of this.#list) {
      const { key, state } = watch;
      if (state === 'unheard' || state === 'paused') doubts.set(key, state);
    }
    return doubts;
  }

  /** Whether heartbeats can slow down on every segment, because pulse packets suffice. */
  get isCalm(): boolean {
    if (this.#pulseDueAt === undefined) return false;
    for (const { watch } of this.#list) if (!watch.isCalm(this.#now)) return false;
    return true;
  }

  hadPeers(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.hadPeers === true;
  }

  /** Also true for a segment that this host lost while it had peers there. */
  isIsolated(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.isolated ?? this.#left.has(segment);
  }

  get isAnyIsolated(): boolean {
    return this.#left.size > 0 || this.#list.some(({ watch }) => watch.isolated);
  }

  /** Segments on which this host had peers, and now has no NIC that is up. */
  lost(): IteratorObject<SegmentKey> {
    return this.#left.keys();
  }

  /** Whether peers are expected on the segment, but no packet has arrived yet. */
  isNeverHeard(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.isNeverHeard === true;
  }

  /** Evidence that our packets arrive on the segment; undefined if this host is alone there. */
  answered(segment: SegmentKey): Answered | undefined {
    const until = this.#segments.get(segment)?.answeredUntil;
    return until === undefined ? undefined : { until, isExpected: this.#releases };
  }

  /** Whether this host receives packets on the segment, and its claims are confirmed. */
  isConfirmed(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.confirmed === true;
  }

  neighbours(segment: SegmentKey): readonly MemberName[] {
    return this.#segments.get(segment)?.neighbours() ?? [];
  }

  /** The member's last sign of life that this host observed itself, ignoring gossip. */
  lastHeard(name: MemberName): SignOfLife | undefined {
    let last: SignOfLife | undefined;
    for (const { watch } of this.#list) {
      const heard = watch.lastHeard(name);
      if (heard !== undefined && (last === undefined || heard.lastHeardAt > last.lastHeardAt)) last = heard;
    }
    return last;
  }

  /** This host's current failure report about a neighbour. */
  silence(name: MemberName, segment: SegmentKey): Silence | undefined {
    return this.#segments.get(segment)?.silence(name);
  }

  peers(): readonly PeerView[] {
    return this.#list.flatMap(({ watch }) => watch.views());
  }

  checkInvariants(): void {
    for (const { watch } of this.#list) watch.checkInvariants();
  }
}

const NONE: readonly WatchEvent[] = [];
/** Every this many heartbeat intervals, a heartbeat requests an immediate reply to measure the round trip. */
const MEASURE_BEATS = 64;
/** Heartbeat intervals between two heartbeats while `isIdle`. */
const CALM_BEATS = 200;
/** Bounds the lost segments of a host whose subnets keep changing. */
const SEGMENTS_REMEMBERED = 64;

/** Adds, updates or removes a member in a segment's ring. Returns whether the neighbours may have changed. */
function place(watch: SegmentWatch, own: Segment, name: MemberName, member: Member | undefined): boolean {
  const there =
    member !== undefined && (member.state === 'alive' || member.state === 'suspect')
      ? member.meta.segments.find((segment) => isSameSubnet(segment, own))
      : undefined;
  if (member !== undefined && there !== undefined) {
    const { incarnation, state } = member;
    const { endpoint: gossip, lifetimeMs } = member.meta;
    const to = there.ip === gossip.ip ? gossip : { ip: there.ip, port: gossip.port };
    return watch.ring.put({ name, to, gossip, incarnation, alive: state === 'alive', lifetimeMs });
  }
  // A live member that no longer lists this segment has left it gracefully, unless it is isolated there.
  const cutOff = member?.meta.cutOff?.find((segment) => isSameSubnet(segment, own));
  const hasLeft = member?.state === 'left' || (member?.state === 'alive' && cutOff === undefined);
  const port = member?.meta.endpoint.port;
  return watch.remove(name, hasLeft, cutOff && port ? { ip: cutOff.ip, port } : undefined);
}

function isSameSubnet(left: Segment, right: Segment): boolean {
  return left.subnet.length === right.subnet.length && left.subnet.network === right.subnet.network;
}
