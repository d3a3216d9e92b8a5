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
 * Fast failure detection between neighbours on a segment. They exchange heartbeats every few tens of milliseconds, and
 * keep a TCP connection whose end shows that the other process has ended. Before a verdict, a host asks other members. It
 * also checks itself: whether it hears anybody, whether anybody hears it, and whether it was paused.
 *
 *   segment-watch.ts      one segment: neighbours, verdicts
 *   ring.ts               which members are neighbours
 *   neighbour-session.ts  one neighbour
 *   watch-connections.ts  TCP connections whose end shows that a process has ended
 *   segment-health.ts     this host's own health on the segment:
 *   isolation.ts            does it hear anybody there
 *   two-way-check.ts        does anybody there hear it
 *   confirmation.ts         are its own claims still confirmed
 *   watch-timing.ts       when, and how likely a false verdict is
 *
 * All segments share one tick, whose phase is random on each host. Mutable; time and randomness are arguments.
 */
export class Watch {
  readonly #settings: ElectionSettings;
  readonly #context: SegmentContext;
  readonly #segments = new Map<SegmentKey, SegmentWatch>();
  /** The same as an array, each with this host's own record of the segment, for the work at every tick. */
  #list: readonly { readonly own: Segment; readonly watch: SegmentWatch }[] = [];
  /** Segments that this host lost while it had peers there, and whether it never heard any of them. */
  readonly #left = new Map<SegmentKey, boolean>();
  #events: WatchEvent[] = [];
  #releases: boolean;
  /** When the last heartbeats went out, or would have; NEVER without a segment. */
  #tickedAt: Instant = NEVER;
  #measuredAt: Instant = instant(0);
  /**
   * When the next beat of this host's own pulse is or was due; undefined without a pulse. The pulse never
   * pauses, unlike heartbeats.
   */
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

  /** Whether this host releases its addresses while isolated. Its heartbeats say so, and `mayRenew()` depends on it. */
  setReleases(releases: boolean): void {
    this.#releases = releases;
  }

  // --- segments and members -------------------------------------------------------------------------------------

  /** `own` are this host's current segments. `members` are all known members, with or without this host. */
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
      // A NIC without carrier counts as isolated until it is back and hears somebody.
      if (this.#left.size < SEGMENTS_REMEMBERED) this.#left.set(watch.key, watch.isNeverHeard);
      if (!watch.isolated) this.#events.push({ kind: 'isolated', segment: watch.key });
    }
    if (list.length === 0) this.#tickedAt = NEVER;
    else if (this.#tickedAt === NEVER)
      this.#tickedAt = after(now, (this.#context.random() - 1) * this.#settings.heartbeatMs);
    this.#now = now;
    this.membersChanged(members.keys(), members, now);
  }

  /** `names` are those whose record may have changed since the last call; one that is gone from `members` is forgotten. */
  membersChanged(names: Iterable<MemberName>, members: ReadonlyMap<MemberName, Member>, now: Instant): void {
    const touched = new Set<SegmentWatch>();
    for (const name of names) {
      if (name === this.#context.heartbeatSender.name) continue;
      const member = members.get(name);
      for (const { own, watch } of this.#list) if (place(watch, own, name, member)) touched.add(watch);
    }
    for (const watch of touched) watch.relink(now);
  }

  // --- what is heard --------------------------------------------------------------------------------------------

  /** A heartbeat that came to this host's own address on `segment`; `connection` is the TCP connection, if not by UDP. */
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

  /** Any other authentic packet; it proves life only on the segment that it came on. */
  heard(name: MemberName, segment: SegmentKey | undefined, now: Instant): void {
    if (segment === undefined) return;
    const watch = this.#segments.get(segment);
    if (watch === undefined) return;
    this.notice(now);
    watch.heard(name, now);
  }

  /** News of a neighbour's pulse. The pulse listener reports a lost pulse at once, so a neighbour with a pulse needs no timer. */
  pulsed(pulse: PulseHeard): void {
    this.#segments.get(pulse.segment)?.pulsed(pulse);
  }

  /** `at` is when the next beat of this host's own pulse is or was due. A late beat shows that this host was paused. */
  pulseDue(at: Instant): void {
    this.#pulseDueAt = at;
  }

  /** Takes an ack. Returns whether it answers a ping-request of the watch. */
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

  /** Has peers confirm this host's claims on every segment. */
  doubtAll(now: Instant): void {
    for (const { watch } of this.#list) watch.doubt(now);
  }

  /** Others should be on that segment: this host trusts it only when it has heard somebody there. */
  expectPeers(segment: SegmentKey, now: Instant): void {
    this.#segments.get(segment)?.expectPeers(now);
  }

  /** Where this host hears nobody and no other member is, silence is normal: there is nobody to wait for. */
  findLonely(members: ReadonlyMap<MemberName, Member>): void {
    const silent = this.#list.filter(({ watch }) => watch.isSilent);
    if (silent.length === 0) return;
    // With 1,000 members this runs for each that changes, so stop at the first that answers.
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

  /** This host has just probed the wire for a take-over: check now whether others hear it. */
  takingOver(now: Instant): void {
    if (this.#context.isTakingOver()) for (const { watch } of this.#list) watch.askWhoHears(now);
  }

  farewell(message: Farewell, now: Instant): void {
    this.notice(now);
    for (const { watch } of this.#list) watch.farewell(message, now);
  }

  // --- time -----------------------------------------------------------------------------------------------------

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

  /** When heartbeats are due: at each beat, or every CALM_BEATS beats while `isCalm`. */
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
   * Detects a pause of this host: a beat that is more than `overrunMs` late. Every event checks this, because packets
   * that queued up during the pause are read before the timer fires. Returns whether there was a pause.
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

  // --- views ----------------------------------------------------------------------------------------------------

  /** Events since the last call. */
  take(): readonly WatchEvent[] {
    return this.#events.length === 0 ? NONE : this.#events.splice(0);
  }

  /** Whether addresses of that segment may be renewed now. */
  mayRenew(segment: SegmentKey): boolean {
    const state = this.#segments.get(segment)?.state;
    return state === 'trusted' || (state === 'isolated' && !this.#releases);
  }

  /** Segments where this host may know too little, and why. */
  doubts(): ReadonlyMap<SegmentKey, Doubt> {
    const doubts = new Map<SegmentKey, Doubt>();
    for (const { watch } of this.#list) {
      const { key, state } = watch;
      if (state === 'unheard' || state === 'paused') doubts.set(key, state);
    }
    return doubts;
  }

  /** Whether heartbeats can pause, on every segment. */
  get isCalm(): boolean {
    if (this.#pulseDueAt === undefined) return false;
    for (const { watch } of this.#list) if (!watch.isCalm(this.#now)) return false;
    return true;
  }

  hadPeers(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.hadPeers === true;
  }

  /** Also true of a segment that this host lost while it had peers there. */
  isIsolated(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.isolated ?? this.#left.has(segment);
  }

  get isAnyIsolated(): boolean {
    return this.#left.size > 0 || this.#list.some(({ watch }) => watch.isolated);
  }

  /** Segments where this host had peers and has no NIC now that is up. */
  lost(): IteratorObject<SegmentKey> {
    return this.#left.keys();
  }

  /** Whether nobody was ever heard there, although somebody should have been. */
  isNeverHeard(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.isNeverHeard === true;
  }

  /** Whether anybody there hears this host; undefined when it is alone. */
  answered(segment: SegmentKey): Answered | undefined {
    const until = this.#segments.get(segment)?.answeredUntil;
    return until === undefined ? undefined : { until, isExpected: this.#releases };
  }

  /** Whether this host hears somebody there and its own claims are confirmed. */
  isConfirmed(segment: SegmentKey): boolean {
    return this.#segments.get(segment)?.confirmed === true;
  }

  neighbours(segment: SegmentKey): readonly MemberName[] {
    return this.#segments.get(segment)?.neighbours() ?? [];
  }

  /** The member's last sign of life that this host noticed itself, without what gossip says. */
  lastHeard(name: MemberName): SignOfLife | undefined {
    let last: SignOfLife | undefined;
    for (const { watch } of this.#list) {
      const heard = watch.lastHeard(name);
      if (heard !== undefined && (last === undefined || heard.lastHeardAt > last.lastHeardAt)) last = heard;
    }
    return last;
  }

  /** This host's current verdict on a neighbour. */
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
/** How many beats apart a heartbeat asks for an immediate answer, which measures the round trip. */
const MEASURE_BEATS = 64;
/** How many beats apart heartbeats are while `isCalm`. */
const CALM_BEATS = 200;
/** Limit of remembered segments, for a host whose subnets change all the time. */
const SEGMENTS_REMEMBERED = 64;

/** Adds a member to the ring of a segment, updates it or removes it. Returns whether the neighbours may have changed. */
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
  // A living member that no longer lists this segment has left it, like a member that leaves the cluster. A member that
  // is cut off from it has not left.
  const cutOff = member?.meta.cutOff?.find((segment) => isSameSubnet(segment, own));
  const hasLeft = member?.state === 'left' || (member?.state === 'alive' && cutOff === undefined);
  const port = member?.meta.endpoint.port;
  return watch.remove(name, hasLeft, cutOff && port ? { ip: cutOff.ip, port } : undefined);
}

function isSameSubnet(left: Segment, right: Segment): boolean {
  return left.subnet.length === right.subnet.length && left.subnet.network === right.subnet.network;
}
