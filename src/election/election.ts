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

/** How many member endpoints are saved, for a start when no seed is reachable. */
const REMEMBERED_PEERS = 64;
/** Events read from sockets. More packets may be queued behind them, so timeouts are not evaluated after these. */
const FROM_SOCKETS: ReadonlySet<ElectionEvent['kind']> = new Set([
  'pulses',
  'message',
  'reference-heard',
  'rival-heard',
  'local-changed',
]);

/**
 * Decides which host owns each layer 2 VIP. Combines membership (`Swim`), fast failure detection between neighbours
 * (`FailureDetector`) and claims (`Ownership`), and passes events between them within one step.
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
  /** The earliest deadline of all components except the failure detector. */
  #restAt: Instant;
  /** The time of the current step, for callbacks within it. */
  #now: Instant;
  /** True if packets of members arrive outside all segments while a segment is isolated. */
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
    // Check for a stall of this host first, so that its claims count as unconfirmed when the event is handled.
    if (this.#watch.notice(now)) this.#onOverrun(now);
    this.#handle(event, now);
    // Fast path: heartbeats and pulse packets are 1,000 times more frequent than other events, and most only update a timestamp.
    const isLife =
      event.kind === 'pulses' || (event.kind === 'message' && event.message.kind === 'heartbeat');
    const isQuiet = isLife && this.#out.length === 0;
    if (!this.#join(now) && isQuiet) return NOTHING;
    // More packets may be queued behind a socket event, so evaluate timeouts only after other events.
    if (!FROM_SOCKETS.has(event.kind)) this.#listen(now);
    if (event.kind !== 'message' && now >= this.#ownership.deadline()) this.#ownership.advance(now);
    this.#duplicateOwners.advance(now);
    this.#join(now);
    this.#restAt = earliest(
      this.#swim.deadline(),
      this.#ownership.deadline(),
      this.#duplicateOwners.deadline(),
    );
    // A heartbeat would make the neighbours think that the announced restart is over.
    if (event.kind === 'farewell') return this.#out.splice(0).filter((effect) => !isHeartbeat(effect));
    return this.#out.length === 0 ? NOTHING : this.#out.splice(0);
  }

  #listen(now: Instant): void {
    if (now >= this.#swim.deadline()) this.#swim.advance(now);
    if (now >= this.#watch.deadline()) this.#watch.advance(now);
  }

  /** When `step()` needs the next `time-passed` event. */
  deadline(): Instant {
    return earliest(this.#restAt, this.#watch.deadline());
  }

  /** The VIPs that this host should hold. The map is live: read it again after each `grants-changed`. */
  grants(): ReadonlyMap<Ip, Grant> {
    return this.#ownership.grants();
  }

  /** Whether this host may renew and add VIPs on the segment. Call again after each `renewals-changed`. */
  mayRenew(segment: SegmentKey): boolean {
    return this.#watch.mayRenew(segment);
  }

  /** The message that this host sends in a push/pull. */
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
   * Whether a member's lbd has exited while its kernel may still hold its VIPs. Missing heartbeats are not enough, and a third live
   * member must exist that would report a restart.
   */
  hasEnded(name: MemberName, now: Instant): boolean {
    const isWitness = (member: Member): boolean => member.name !== name && member.name !== this.#name;
    if (!Iterator.from(this.#swim.alive()).some(isWitness)) return false;
    const { state, meta } = this.#swim.member(name) ?? {};
    const { why, lifetimeEndsAt = NEVER } = this.#swim.silence(name) ?? {};
    if (now > after(lifetimeEndsAt, removalLateMs(meta?.lifetimeMs ?? 0))) return false;
    // After a partition, unreachable members count as alive for many seconds, but cannot report a restart.
    const neighbours = this.#watch.peers();
    if (neighbours.length > 0 && !neighbours.some(({ armed, silence }) => armed && silence === undefined))
      return false;
    return why === 'process-gone' || why === 'restarting' || state === 'left';
  }

  /** The peak number of live members, minus those that left permanently. */
  get memberCount(): number {
    return this.#isolationPolicy.count;
  }

  /** The state to save in the state directory. `claims` is evaluated lazily. */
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
        // The other components must see the member leave: a record that just disappears does not lower the host count.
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
    // This host may be one of its own seeds, so ignore its own packets.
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

  /** After a stall, peers must confirm this host's claims. With three hosts or more, it also waits for a first peer on each segment. */
  #onOverrun(now: Instant): void {
    const { hadCompany } = this.#isolationPolicy;
    const segments = keysOf(this.#meta);
    for (const key of segments)
      if (hadCompany && !this.#watch.hadPeers(key)) this.#watch.expectPeers(key, now);
    // This host's VIPs may have failed over meanwhile, even on segments where it knows no peer.
    this.#trustChanged(segments, now);
    if (hadCompany) this.#watch.findLonely(this.#swim.members());
    this.#join(now);
  }

  /** The metadata to gossip. It omits isolated segments while another network works, so that standbys acquire our VIPs there. */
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
   * With three hosts or more, this host must receive from a peer on each added segment before it renews or acquires VIPs there. A
   * segment that was lost and is back counts as isolated already. Smaller clusters only wait `settleMs` on a new segment.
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

  /** Passes events between the components until none are left. Returns whether there were any. */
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
        // Send ARP and NDP probes only after a peer has replied: while our packets get lost, an unanswered probe proves nothing.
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

  /** On `staleSegments`, our VIPs may have failed over, even if the claims have been confirmed since. */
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
