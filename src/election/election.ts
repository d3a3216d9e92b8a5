import type { Ip } from '../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import { AntiEntropy } from './anti-entropy.ts';
import { DuplicateOwners } from './duplicate-owners.ts';
import type { Effect } from './effects.ts';
import type { ElectionEvent, ElectionOptions } from './election-types.ts';
import { Watch } from './failure-detector/watch.ts';
import type { WatchEvent } from './failure-detector/watch-types.ts';
import { Verdicts } from './failure-reports.ts';
import { IsolationPolicy } from './isolation-policy.ts';
import { addressOn } from './member-addresses.ts';
import { Swim } from './membership/swim.ts';
import { Ownership } from './ownership/ownership.ts';
import { segmentKey } from './segment-key.ts';
import type {
  Claim,
  Endpoint,
  Grant,
  Member,
  MemberMeta,
  MemberName,
  PersistentState,
  Segment,
  SegmentKey,
} from './types.ts';
import { removalLateMs } from './wire/lifetime.ts';
import type { Farewell, Heartbeat, State } from './wire/message.ts';

/** Limit of saved member endpoints, for a start while no seed answers. */
const REMEMBERED_PEERS = 64;
/** Events read from sockets. More may be queued, so silence proves nothing yet. */
const FROM_SOCKETS: ReadonlySet<ElectionEvent['kind']> = new Set([
  'pulses',
  'message',
  'reference-heard',
  'rival-heard',
  'local-changed',
]);

/**
 * One host's view of who owns each local address. It joins membership (`Swim`), the close watch between neighbours on
 * each segment (`Watch`) and the claims (`Ownership`): what one part learns, the others learn in the same step.
 */
export class Election {
  readonly #name: MemberName;
  readonly #lifetimeLeftMs: ElectionOptions['lifetimeLeftMs'];
  readonly #out: Effect[] = [];
  readonly #swim: Swim;
  readonly #watch: Watch;
  readonly #ownership: Ownership;
  readonly #duplicateOwners: DuplicateOwners;
  readonly #verdicts: Verdicts;
  /** Endpoints of members, restored from the state directory. */
  readonly #remembered: readonly Endpoint[];
  #meta: MemberMeta;
  readonly #isolationPolicy: IsolationPolicy;
  /** The earliest deadline of all parts but `Watch`. */
  #restAt: Instant;
  /** The time of the current step, for callbacks within it. */
  #now: Instant;
  /** Whether, while a segment is isolated, members are heard on a network that is none of the segments. */
  #isHeardElsewhere = false;
  readonly #differences = new AntiEntropy(this.#out);

  constructor(options: ElectionOptions) {
    const { name, meta, settings, random, restored, now } = options;
    this.#name = name;
    this.#now = now;
    this.#meta = meta;
    this.#lifetimeLeftMs = options.lifetimeLeftMs;
    this.#isolationPolicy = new IsolationPolicy(options.isolation, restored?.memberCount ?? 1);
    this.#restAt = now;
    const out = this.#out;
    const incarnation = restored?.incarnation ?? 1;
    const heardAt = (member: MemberName) => this.#watch.lastHeard(member)?.lastHeardAt;
    const { isNeeded } = options;
    this.#swim = new Swim({ name, meta, incarnation, settings, random, out, now, heardAt, isNeeded });
    this.#ownership = new Ownership({
      name,
      settings,
      random,
      out,
      meta,
      members: () => this.#swim.members(),
      silence: (member) => this.#swim.silence(member),
      refusal: options.refusal,
      lacksRules: options.lacksRules,
      isHeard: (member) => heardAt(member) !== undefined,
      broadcast: (update) => this.#swim.broadcast(update, this.#now),
      restored: restored?.claims ?? [],
      startedAt: now,
    });
    this.#duplicateOwners = new DuplicateOwners(name, this.#swim, this.#ownership, out);
    const claims = this.#ownership.claims();
    this.#watch = new Watch({
      name,
      settings,
      random,
      out,
      digests: {
        own: () => claims.digestOf(name),
        table: () => claims.digest(),
        of: (member) => claims.digestOf(member),
      },
      lifetimeLeftMs: options.lifetimeLeftMs,
      lifetimeMs: () => this.#swim.self.meta.lifetimeMs,
      incarnation: () => this.#swim.incarnation,
      isTakingOver: () => this.#ownership.isTakingOver,
      pulseKey: options.pulseKey,
    });
    this.#verdicts = new Verdicts(name, this.#swim, this.#watch, this.#ownership, out);
    this.#watch.setReleases(this.#isolationPolicy.releases);
    this.#watch.segmentsChanged(meta.segments, this.#swim.members(), now);
    if (this.#isolationPolicy.hadCompany) for (const key of keysOf(meta)) this.#watch.expectPeers(key, now);
    this.#trustChanged([], now);
    this.#remembered = restored?.peers ?? [];
    this.#swim.seeds(this.#remembered, now);
  }

  step(event: ElectionEvent, now: Instant): readonly Effect[] {
    this.#now = now;
    if (event.kind === 'pulses') this.#watch.pulseDue(event.dueAt);
    // Check first whether this host was paused. If so, its claims are unconfirmed before it handles the event.
    if (this.#watch.notice(now)) this.#onOverrun(now);
    this.#handle(event, now);
    // Fast path: heartbeats and pulses are a thousand times more frequent than other events, and most only update when
    // their sender was last heard.
    const isLife =
      event.kind === 'pulses' || (event.kind === 'message' && event.message.kind === 'heartbeat');
    const isQuiet = isLife && this.#out.length === 0;
    if (!this.#join(now) && isQuiet) return NOTHING;
    // More packets may be queued behind an event from a socket. Judge silence only after other events.
    if (!FROM_SOCKETS.has(event.kind)) this.#listen(now);
    if (event.kind !== 'message' && now >= this.#ownership.deadline()) this.#ownership.advance(now);
    this.#duplicateOwners.advance(now);
    this.#join(now);
    this.#restAt = earliest(
      this.#swim.deadline(),
      this.#ownership.deadline(),
      this.#duplicateOwners.deadline(),
    );
    // A heartbeat would tell the neighbours that the announced restart is over.
    if (event.kind === 'farewell') return this.#out.splice(0).filter((effect) => !isHeartbeat(effect));
    return this.#out.length === 0 ? NOTHING : this.#out.splice(0);
  }

  #listen(now: Instant): void {
    if (now >= this.#swim.deadline()) this.#swim.advance(now);
    if (now >= this.#watch.deadline()) this.#watch.advance(now);
  }

  /** When `step()` wants a `time-passed` event next. */
  deadline(): Instant {
    return earliest(this.#restAt, this.#watch.deadline());
  }

  // --- queries of the shell -------------------------------------------------------------------------------------

  /** The addresses that this host should hold now. The map is live: read it again after each `grants-changed`. */
  grants(): ReadonlyMap<Ip, Grant> {
    return this.#ownership.grants();
  }

  /** Whether this host may renew and add addresses on that segment. Ask again after each `renewals-changed`. */
  mayRenew(segment: SegmentKey): boolean {
    return this.#watch.mayRenew(segment);
  }

  /** This host's side of a push/pull. */
  state(wantsReply: boolean, now: Instant): State {
    return {
      kind: 'state',
      from: this.#name,
      wantsReply,
      members: this.#swim.state(now),
      claims: this.#ownership.claims().list(),
    };
  }

  /**
   * Whether a member's lbd has ended while its kernel may still hold its addresses. Silence alone does not count, and
   * another living member must be there that would report its return.
   */
  hasEnded(name: MemberName, now: Instant): boolean {
    const isWitness = (member: Member): boolean => member.name !== name && member.name !== this.#name;
    if (!Iterator.from(this.#swim.alive()).some(isWitness)) return false;
    const { state, meta } = this.#swim.member(name) ?? {};
    const { why, lifetimeEndsAt = NEVER } = this.#swim.silence(name) ?? {};
    if (now > after(lifetimeEndsAt, removalLateMs(meta?.lifetimeMs ?? 0))) return false;
    // After a cut, unreachable members count as alive for many seconds. They report nothing.
    const neighbours = this.#watch.peers();
    if (neighbours.length > 0 && !neighbours.some(({ armed, silence }) => armed && silence === undefined))
      return false;
    return why === 'process-gone' || why === 'restarting' || state === 'left';
  }

  /** The largest number of members that were here at a time, less those that left for good. */
  get memberCount(): number {
    return this.#isolationPolicy.count;
  }

  /** The state to save in the state directory. `claims` is live: it is listed when it is read. */
  persistent(): PersistentState {
    const claims = this.#ownership.claims();
    const peers: Endpoint[] = [];
    for (const member of this.#swim.members().values()) {
      if (member.name === this.#name || member.state === 'left') continue;
      peers.push(member.meta.endpoint);
      if (peers.length === REMEMBERED_PEERS) break;
    }
    return {
      incarnation: this.#swim.incarnation,
      memberCount: this.memberCount,
      peers,
      get claims() {
        return claims.list();
      },
    };
  }

  /** This host's own segments. */
  segments(): readonly Segment[] {
    return this.#meta.segments;
  }

  get swim(): Swim {
    return this.#swim;
  }

  get watch(): Watch {
    return this.#watch;
  }

  get ownership(): Ownership {
    return this.#ownership;
  }

  // --- events ---------------------------------------------------------------------------------------------------

  #handle(event: ElectionEvent, now: Instant): void {
    switch (event.kind) {
      case 'message':
        return this.#onMessage(event, now);
      case 'pulses':
        for (const pulse of event.heard) this.#watch.pulsed(pulse);
        return;
      case 'watch-opened':
        return this.#watch.watchOpened(event.peer, event.segment, now);
      case 'watch-closed':
        return this.#watch.watchClosed(event.peer, event.segment, event.how, now);
      case 'reference-heard':
        return this.#watch.referenceHeard(event.segment, event.isReply, now);
      case 'wanted-changed':
        return this.#ownership.wantedChanged(event.wanted, now);
      case 'meta-changed':
        return this.#onMeta(event.meta, now);
      case 'local-changed':
        for (const [ip, state] of event.changes) this.#duplicateOwners.localChanged(ip, state, now);
        this.#ownership.localsChanged(event.changes, now);
        if (event.changes.some(([, state]) => state === 'taking')) this.#watch.takingOver(now);
        return;
      case 'rival-heard':
        return this.#duplicateOwners.heardOnWire(event.ip, event.mac, now);
      case 'seeds':
        return this.#swim.seeds([...event.endpoints, ...this.#remembered], now);
      case 'command':
        return this.#onCommand(event.command, now);
      case 'port-block':
        return this.#ownership.portBlock(event.command, event.block, now);
      case 'remove-member':
        this.#swim.declareLeft(event.name, now);
        // The other parts must see it leave. A record that only disappears does not lower the count of hosts.
        this.#join(now);
        return this.#swim.forgetLeft(event.name);
      case 'farewell':
        return this.#onFarewell(event.why, now);
      case 'time-passed':
        return;
      default:
        event satisfies never;
    }
  }

  #onMessage(event: Extract<ElectionEvent, { kind: 'message' }>, now: Instant): void {
    const { message, from, segment, connection } = event;
    // One of the seeds may be this host: ignore its own packets.
    if (message.from === this.#name) return;
    if (segment === undefined && !this.#isHeardElsewhere && this.#watch.isAnyIsolated) {
      this.#isHeardElsewhere = true;
      this.#swim.setMeta(this.#publicMeta(), now);
    }
    if (message.kind === 'heartbeat') return this.#onHeartbeat(message, event, now);
    this.#watch.heard(message.from, segment, now);
    switch (message.kind) {
      case 'ping':
      case 'ping-request':
      case 'nack':
      case 'gossip':
        return this.#onClaims(this.#swim.heard(message, from, now), message.from, now);
      case 'ack': {
        const claims = this.#swim.heard(message, from, now);
        this.#watch.acked(message.seq, now);
        return this.#onClaims(claims, message.from, now);
      }
      case 'verdict':
        return this.#verdicts.hear(message, now);
      case 'offer':
      case 'taken':
      case 'declined':
      case 'request':
      case 'released':
        return this.#ownership.message(message, from, now, event.arrivedAt);
      case 'state':
        this.#swim.merge(message.members, now, message.from);
        this.#ownership.claimsExchanged(message.claims, now);
        this.#duplicateOwners.claimed(message.claims, message.from, now);
        if (message.wantsReply && connection !== undefined)
          this.#out.push({ kind: 'reply', connection, message: this.state(false, now) });
        return;
      case 'hello':
        return this.#swim.contact(message.from, message.incarnation, now, from);
      case 'farewell':
        return this.#watch.farewell(message, now);
      case 'pulse-key':
        return this.#watch.pulseKey(message, segment);
      default:
        message satisfies never;
    }
  }

  #onHeartbeat(beat: Heartbeat, event: Extract<ElectionEvent, { kind: 'message' }>, now: Instant): void {
    this.#watch.heartbeat(beat, event.from, event.segment, event.connection, now);
    const member = this.#swim.member(beat.from);
    const to = (member && addressOn(member, beat.segment)) ?? event.from;
    if (member?.state !== 'alive' || member.incarnation !== beat.incarnation)
      this.#swim.contact(beat.from, beat.incarnation, now, to);
    if (beat.tableDigest === this.#ownership.claims().digest()) this.#differences.over(beat.from);
    else if (member !== undefined) this.#differences.found(beat.from, to, now);
  }

  #onClaims(claims: readonly Claim[], from: MemberName, now: Instant): void {
    this.#ownership.claimsHeard(claims, from, now);
    this.#duplicateOwners.claimed(claims, from, now);
  }

  /**
   * This host was paused, so peers have to confirm its claims. In a cluster of three hosts or more (`hadCompany`), it has
   * to hear a peer first where it has never heard one.
   */
  #onOverrun(now: Instant): void {
    const { hadCompany } = this.#isolationPolicy;
    const segments = keysOf(this.#meta);
    for (const key of segments)
      if (hadCompany && !this.#watch.hadPeers(key)) this.#watch.expectPeers(key, now);
    // Others may have taken this host's addresses meanwhile, even where it knows no peer to ask.
    this.#trustChanged(segments, now);
    if (hadCompany) this.#watch.findLonely(this.#swim.members());
    this.#join(now);
  }

  /**
   * The metadata for the other members. While one segment is cut off and another works, they learn over the working one
   * that this host is not on the first, and heirs take over its addresses there.
   */
  #publicMeta(): MemberMeta {
    const meta = this.#meta;
    const isCutOff = ({ subnet }: Segment): boolean => this.#watch.isIsolated(segmentKey(subnet));
    const cutOff = this.#isolationPolicy.releases ? meta.segments.filter(isCutOff) : [];
    if (cutOff.length === 0) return meta;
    const segments = meta.segments.filter((segment) => !cutOff.includes(segment));
    return segments.length === 0 && !this.#isHeardElsewhere ? meta : { ...meta, segments, cutOff };
  }

  #onMeta(meta: MemberMeta, now: Instant): void {
    const before = keysOf(this.#meta);
    this.#meta = { ...meta, drained: this.#meta.drained };
    this.#swim.setMeta(this.#publicMeta(), now);
    this.#watch.segmentsChanged(meta.segments, this.#swim.members(), now);
    const added = keysOf(meta).difference(before);
    this.#begin(added, now);
    this.#trustChanged(this.#isolationPolicy.hadCompany ? added : [], now);
    this.#ownership.ownChanged(this.#meta, now);
  }

  /**
   * This host got the segments `added`. In a cluster of three hosts or more (`hadCompany`), it has to hear a peer on each
   * before it renews or takes addresses there. A segment that it lost and got back is isolated already. In a smaller
   * cluster it only waits `settleMs` on a segment that is new to it.
   */
  #begin(added: ReadonlySet<SegmentKey>, now: Instant): void {
    if (!this.#isolationPolicy.hadCompany) {
      for (const key of added) this.#ownership.begun(key, now);
      return;
    }
    for (const key of added) {
      if (this.#watch.isIsolated(key)) continue;
      this.#watch.expectPeers(key, now);
      this.#ownership.isolated(key, now);
    }
    if (added.size > 0) this.#watch.findLonely(this.#swim.members());
  }

  #onCommand(command: 'drain' | 'undrain' | 'rebalance', now: Instant): void {
    if (command !== 'rebalance') {
      this.#meta = { ...this.#meta, drained: command === 'drain' };
      this.#swim.setMeta(this.#publicMeta(), now);
    }
    this.#ownership.command(command, now);
  }

  #onFarewell(why: 'restarting' | 'leaving', now: Instant): void {
    const message: Farewell = {
      kind: 'farewell',
      from: this.#name,
      incarnation: this.#swim.incarnation,
      why,
      lifetimeLeftMs: why === 'restarting' ? this.#lifetimeLeftMs(now) : 0,
    };
    for (const peer of this.#watch.peers()) {
      const { name, segment } = peer;
      this.#out.push({ kind: 'watch-send', peer: name, segment, message });
      const to = this.#swim.member(name)?.meta.endpoint;
      if (to !== undefined) this.#out.push({ kind: 'send', to, message, segment: undefined });
    }
    if (why === 'leaving') this.#swim.leave(now);
    this.#out.push({ kind: 'persist' });
  }

  // --- events between the parts -----------------------------------------------------------------------------------

  /** Passes events between the parts until none are left. Returns whether there were any. */
  #join(now: Instant): boolean {
    for (let rounds = 0; ; rounds++) {
      if (this.#swim.takeBurial()) this.#watch.doubtAll(now);
      const events = this.#watch.take();
      const changed = this.#swim.take();
      if (events.length === 0 && changed.length === 0) return rounds > 0;
      for (const event of events) this.#onWatch(event, now);
      if (changed.length > 0) this.#onMembers(changed, now);
    }
  }

  #onMembers(changed: readonly MemberName[], now: Instant): void {
    const members = this.#swim.members();
    this.#watch.membersChanged(changed, members, now);
    this.#verdicts.review(changed, now);
    this.#ownership.membersChanged(changed, now);
    this.#watch.findLonely(members);
    this.#out.push({ kind: 'members-changed' });
    for (const name of changed) {
      if (members.get(name)?.state === 'alive') this.#duplicateOwners.isBack(name, now);
      else this.#differences.over(name);
    }
    if (!this.#isolationPolicy.membersChanged(members, changed)) return;
    this.#watch.setReleases(this.#isolationPolicy.releases);
    this.#out.push({ kind: 'persist' });
  }

  #onWatch(event: WatchEvent, now: Instant): void {
    switch (event.kind) {
      case 'verdict':
        return this.#verdicts.give(event, now);
      case 'revived':
      case 'vouched':
        return this.#swim.vouch(event.name, now);
      case 'isolated':
        if (this.#isolationPolicy.releases) {
          this.#ownership.isolated(event.segment, now);
          this.#swim.setMeta(this.#publicMeta(), now);
        } else this.#ownership.deafened(event.segment, now);
        break;
      case 'found':
        this.#ownership.returned(event.segment, Number.POSITIVE_INFINITY, now);
        break;
      case 'returned':
        this.#isHeardElsewhere &&= this.#watch.isAnyIsolated;
        // Probe the wire only after a peer has answered. While nobody hears this host, its ARP and ND probes meet
        // silence, which proves nothing.
        this.#trustChanged([event.segment], now);
        this.#swim.setMeta(this.#publicMeta(), now);
        this.#ownership.returned(event.segment, event.afterMs, now);
        break;
      case 'unconfirmed':
        if (event.forMs > 0) this.#swim.wasAway(event.forMs, now);
        return this.#trustChanged([event.segment], now);
      case 'confirmed':
        break;
      default:
        event satisfies never;
    }
    this.#trustChanged([], now);
  }

  /** On the segments `doubted`, others may have taken this host's addresses, even if it knows better by now. */
  #trustChanged(doubted: Iterable<SegmentKey>, now: Instant): void {
    this.#ownership.doubtsChanged(this.#watch.doubts(), now);
    this.#out.push({ kind: 'renewals-changed', doubted: [...doubted] });
  }
}

function keysOf({ segments }: MemberMeta): ReadonlySet<SegmentKey> {
  return new Set(segments.map(({ subnet }) => segmentKey(subnet)));
}

const NOTHING: readonly Effect[] = [];

function isHeartbeat(effect: Effect): boolean {
  return 'message' in effect && effect.message.kind === 'heartbeat';
}
