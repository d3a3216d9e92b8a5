/**
 * Membership by SWIM (Das, Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips, Currey 2018). Each host probes one random member
 * per interval. Updates are piggybacked on probes and gossiped, and full states are exchanged over TCP (push/pull) at startup and
 * periodically.
 *
 * This file handles packets and timers; `membership.ts` applies updates. The state is mutable; time and randomness are arguments.
 */

import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Endpoint, Member, MemberFailure, MemberMeta, MemberName } from '../types.ts';
import type {
  Ack,
  ClaimUpdate,
  Gossip,
  MemberUpdate,
  Nack,
  Ping,
  PingRequest,
  Update,
} from '../wire/message.ts';
import { IndirectProbes } from './indirect-probes.ts';
import { LocalHealth } from './local-health.ts';
import { isLive } from './member-table.ts';
import { MAX_INCARNATION_JUMP, Membership, type SwimOptions } from './membership.ts';
import { PiggybackSender } from './piggyback-sender.ts';
import { Prober, type ProbeStep } from './prober.ts';
import { PushPull } from './push-pull.ts';
import { SavedMembers } from './saved-members.ts';
import type { Seed } from './seeds.ts';
import type { Suspicion } from './suspicion.ts';

/** The most updates from one full state exchange that are gossiped on. Other hosts get the rest from their own exchanges. */
const MAX_REBROADCASTS = 32;
/** How many dead members are pinged at a time. */
const DEAD_PINGS_PER_ROUND = 4;
const FAST_SYNC_DEAD_PING_MS = 100;
/** A leaving host announces its departure directly to this many times `gossipFanout` members. */
const LEAVE_FANOUT_FACTOR = 4;

const NO_CLAIMS: readonly ClaimUpdate[] = [];

type SwimMessage = Ping | PingRequest | Ack | Nack | Gossip;

export class Swim {
  readonly #name: MemberName;
  readonly #settings: ElectionSettings;
  readonly #random: () => number;
  readonly #membership: Membership;
  readonly #health = new LocalHealth();
  readonly #prober: Prober;
  readonly #piggybackSender: PiggybackSender;
  readonly #indirectProbes = new IndirectProbes();
  readonly #pushPull: PushPull;
  readonly #savedMembers: SavedMembers;
  #lastSeq: number;
  #nextDeadPingAt: Instant = NEVER;

  constructor(options: SwimOptions) {
    const { name, settings, random, out, now } = options;
    this.#name = name;
    this.#settings = settings;
    this.#random = random;
    this.#membership = new Membership(options, this.#health);
    this.#piggybackSender = new PiggybackSender(
      name,
      settings,
      this.#membership,
      out,
      now,
      options.areAllInSync,
    );
    this.#prober = new Prober({
      settings,
      table: this.#membership.table,
      health: this.#health,
      nextSeq: () => this.#nextSeq(),
      lastSeenAt: options.lastSeenAt ?? (() => undefined),
    });
    this.#pushPull = new PushPull(settings, this.#membership.table, random, out, options.areAllInSync);
    this.#savedMembers = new SavedMembers(options.savedMembers ?? [], settings.settleMs, now);
    this.#lastSeq = Math.floor(random() * 0x4000_0000);
  }

  get self(): Member {
    return this.#membership.self;
  }

  get incarnation(): number {
    return this.#membership.self.incarnation;
  }

  /** Incremented whenever a member's state, metadata, incarnation or failure report changes. */
  get version(): number {
    return this.#membership.version;
  }

  /** This host's Lifeguard health score: 0 is healthy, and 8 the worst (`LocalHealth`). */
  get healthScore(): number {
    return this.#health.score;
  }

  /** All members, including this host and dead ones. */
  members(): ReadonlyMap<MemberName, Member> {
    return this.#membership.table.all;
  }

  member(name: MemberName): Member | undefined {
    return this.#membership.table.get(name);
  }

  *alive(): Iterable<Member> {
    for (const member of this.#membership.table.all.values()) if (member.state === 'alive') yield member;
  }

  /** The number of other members that are alive or suspect. */
  get otherLiveCount(): number {
    return this.#membership.table.liveCount;
  }

  sampleAlive(count: number, except?: MemberName): readonly Member[] {
    return this.#membership.table.sampleAlive(count, except);
  }

  /** Why and since when a suspect or dead member has failed, if a neighbour has reported that. */
  failure(name: MemberName): MemberFailure | undefined {
    return this.#membership.table.failure(name);
  }

  /** Round-trip time of the last probe of `name` that got a direct ack. */
  rttMs(name: MemberName): number | undefined {
    return this.#membership.table.rttMs(name);
  }

  /** Members that changed since the last call. */
  takeChanged(): readonly MemberName[] {
    return this.#membership.takeChanged();
  }

  /** Whether a member has declared this host dead since the last call, so that this host's VIPs may have failed over. */
  takeDeclaredDead(): boolean {
    return this.#membership.takeDeclaredDead();
  }

  /** All members as gossip updates, for a full state exchange (push/pull). */
  state(now: Instant): MemberUpdate[] {
    return this.#membership.table.updates((member) => this.#membership.toUpdate(member, now));
  }

  /** The other members, for the next lbd process. */
  membersToSave(): readonly Member[] {
    const members = this.members();
    const pending = this.#savedMembers.pending.filter(({ name }) => !members.has(name));
    return [...members.values().filter(({ name }) => name !== this.#name), ...pending];
  }

  /** Restores the saved members that are due. Call before each event, so that the startup hold-down cannot end without them. */
  restoreMembers(now: Instant): void {
    for (const member of this.#savedMembers.takeDue(now)) {
      this.#membership.restore(member);
      this.#startTimers(now);
    }
  }

  /** Handles one SWIM packet. Returns the VIP claims piggybacked on it, which SWIM transports but does not interpret. */
  receive(message: SwimMessage, from: Endpoint, now: Instant): readonly ClaimUpdate[] {
    this.#piggybackSender.recordPacket(now);
    if (message.from === this.#name) return NO_CLAIMS;
    const claims =
      message.kind === 'nack' ? NO_CLAIMS : this.#applyUpdates(message.updates, message.from, from, now);
    switch (message.kind) {
      case 'ping':
        this.#onPing(message, from, now);
        break;
      case 'ping-request':
        this.#onPingRequest(message, from, now);
        break;
      case 'ack':
        this.#onAck(message, now);
        break;
      case 'nack':
        this.#prober.nacked(message.seq);
        break;
      case 'gossip':
        break;
      default:
        message satisfies never;
    }
    this.#checkSender(message.from, from, now);
    this.#startTimers(now);
    return claims;
  }

  /** Merges the member list of a full state exchange. The exchange also proves that its sender `from` is alive. */
  merge(members: readonly MemberUpdate[], now: Instant, from?: MemberName): void {
    this.#piggybackSender.recordPacket(now);
    if (from !== undefined) {
      const sender = members.find(({ name }) => name === from);
      if (sender !== undefined) this.#membership.checkSuspect(from, sender.incarnation, sender.meta);
      this.#prober.reached(from);
      this.recordProofOfLife(from, now);
    }
    let changeCount = 0;
    for (const update of members) {
      const outcome = this.#membership.apply(
        update,
        { isPushPull: true, rebroadcast: changeCount < MAX_REBROADCASTS },
        now,
      );
      if (outcome === 'changed') changeCount += 1;
      if (outcome === 'outdated' && update.name !== this.#name)
        this.#piggybackSender.notify(update.name, now);
    }
    if (changeCount >= MAX_REBROADCASTS) this.#startFastSync(now);
    this.#startTimers(now);
  }

  /** Applies a report by the host `by` that the member `name` has failed. The member becomes suspect at once, with a short timeout. */
  applyFailureReport(
    name: MemberName,
    incarnation: number,
    failure: MemberFailure,
    by: MemberName,
    now: Instant,
  ): void {
    if (this.#membership.suspect(name, incarnation, by, failure, now))
      this.#piggybackSender.notify(name, now);
    this.#startTimers(now);
  }

  /** Handles proof that a suspect or dead member is alive, from the failure detector or a full state exchange. */
  recordProofOfLife(name: MemberName, now: Instant): void {
    this.#piggybackSender.recordPacket(now);
    const member = this.#membership.table.get(name);
    if (member === undefined || member.state === 'alive' || name === this.#name) return;
    // Always notify the member of the suspicion. It may have spread to other hosts, and only the member can refute it there.
    this.#piggybackSender.notifyNow(name, now);
    this.#membership.retractSuspicion(name, now);
    this.#startTimers(now);
  }

  /** Compares a sender's incarnation with our record. On a mismatch, notifies the sender or exchanges full state with it at `from`. */
  checkIncarnation(name: MemberName, incarnation: number, now: Instant, from?: Endpoint): void {
    this.#piggybackSender.recordPacket(now);
    const member = this.#membership.table.get(name);
    if (name === this.#name || (member?.incarnation === incarnation && member.state === 'alive')) return;
    this.#membership.checkSuspect(name, incarnation);
    if (member === undefined) {
      if (from !== undefined) this.#pushPull.request(from, now);
    } else if (incarnation > member.incarnation) {
      this.#pushPull.request(from ?? member.meta.endpoint, now);
    } else if (member.incarnation - incarnation > MAX_INCARNATION_JUMP) {
      // Our recorded incarnation is bogus: it is so high that the member cannot refute it. Forget the member, and learn it again.
      this.#membership.forget(name);
      this.#pushPull.request(member.meta.endpoint, now);
    } else {
      this.#piggybackSender.notify(name, now);
      if (!isLive(member.state)) this.#pushPull.request(from ?? member.meta.endpoint, now);
    }
    this.#startTimers(now);
  }

  /** Gossips that a dead member has left for good. If it is alive after all, it refutes that. */
  declareLeft(name: MemberName, now: Instant): void {
    this.#membership.declareLeft(name, now);
    this.#startTimers(now);
  }

  /** Forgets a member that has left, unless this host still forwards connections to it. */
  forgetLeft(name: MemberName): void {
    this.#membership.table.forgetLeft(name);
  }

  /** Sets the seeds, which may include this host, and the `candidates` that may run no lbd. Both are contacted at once, and then periodically. */
  setSeeds(endpoints: readonly Seed[], now: Instant, candidates: readonly Seed[] = []): void {
    this.#pushPull.setSeeds(endpoints, now, candidates);
  }

  /** Contacts the seeds again soon. Call when an unknown host appears, which may be a seed. */
  contactSeedsSoon(now: Instant): void {
    this.#pushPull.contactSeedsSoon(now);
  }

  setMeta(meta: MemberMeta, now: Instant): void {
    this.#membership.setMeta(meta, now);
    this.#startTimers(now);
  }

  /** Queues a VIP's claim for gossip. A newer claim for the same VIP replaces it. */
  broadcast(update: ClaimUpdate, now: Instant): void {
    this.#membership.queue.putClaim(update);
    this.#startTimers(now);
  }

  /** Announces that this host leaves. It still replies and gossips until the process exits, but suspects no member. */
  leave(now: Instant): void {
    if (this.#membership.isLeaving) return;
    this.#membership.leave(now);
    this.#prober.stop();
    this.#pushPull.stop();
    this.#nextDeadPingAt = NEVER;
    this.#piggybackSender.gossip(LEAVE_FANOUT_FACTOR * this.#settings.gossipFanout, now);
    this.#startTimers(now);
  }

  /** Exchanges full state with a random member, to fetch the updates that this host missed during a stall of `forMs`. */
  catchUp(forMs: number, now: Instant): void {
    if (forMs < this.#settings.gossipIntervalMs) return;
    const [member] = this.#membership.table.sampleAlive(1, undefined);
    if (member !== undefined) this.#pushPull.request(member.meta.endpoint, now);
  }

  /** Call when this host has stalled for `lateMs`. Worsens its own health score, and gives probed and suspected members that much more time. */
  resumed(lateMs: number, now: Instant): void {
    this.#health.worsen();
    this.#prober.postpone(lateMs);
    this.#membership.suspicions.postpone(lateMs);
    this.#piggybackSender.resumed(now);
  }

  deadline(): Instant {
    return earliest(
      this.#prober.deadline(),
      this.#indirectProbes.deadline(),
      this.#membership.suspicions.deadline(),
      this.#pushPull.deadline(),
      this.#piggybackSender.deadline(),
      this.#nextDeadPingAt,
    );
  }

  advance(now: Instant): void {
    const lateMs = now - this.deadline();
    if (lateMs < 0) return;
    if (lateMs > this.#settings.overrunMs) this.resumed(lateMs, now);
    this.#runProbeSteps(now);
    this.#sendNacks(now);
    this.#advanceSuspicions(now);
    this.#pushPull.advance(now);
    if (now >= this.#nextDeadPingAt) this.#pingDeadMembers(now);
    this.#startTimers(now);
    this.#piggybackSender.advance(now);
  }

  /** Starts the gossip, probe and state exchange timers that are stopped and now have work to do. */
  #startTimers(now: Instant): void {
    const { table, isLeaving } = this.#membership;
    this.#piggybackSender.startTimer(now);
    if (isLeaving) return;
    if (table.liveCount > 0 && this.#prober.deadline() === NEVER) {
      this.#prober.start(after(now, this.#random() * this.#settings.probeIntervalMs));
    }
    this.#pushPull.startTimer(now);
    if (table.deadCount > 0 && this.#nextDeadPingAt === NEVER)
      this.#nextDeadPingAt = after(now, this.#deadPingDelayMs(now));
  }

  #onPing(ping: Ping, from: Endpoint, now: Instant): void {
    if (ping.target !== this.#name) return;
    this.#piggybackSender.ack(ping.from, from, ping.seq, now);
  }

  /** Exchanges full state with an unknown sender. Notifies a sender that is considered dead here, so that it can refute that. */
  #checkSender(name: MemberName, from: Endpoint, now: Instant): void {
    const sender = this.#membership.table.get(name);
    if (sender === undefined) this.#pushPull.request(from, now);
    else if (!isLive(sender.state)) this.#piggybackSender.notify(name, now);
  }

  #onPingRequest(request: PingRequest, from: Endpoint, now: Instant): void {
    const { target, targetEndpoint } = request;
    if (target === this.#name) return;
    const seq = this.#nextSeq();
    const nackAt = after(now, this.#settings.probeTimeoutMs);
    if (!this.#indirectProbes.add(seq, { to: from, seq: request.seq }, nackAt)) return;
    this.#piggybackSender.ping(target, targetEndpoint, seq, now);
  }

  #onAck(ack: Ack, now: Instant): void {
    if (this.#prober.acked(ack.seq, ack.from, now)) return;
    const requester = this.#indirectProbes.acked(ack.seq);
    if (requester !== undefined) {
      this.#piggybackSender.ack(undefined, requester.to, requester.seq, now);
      return;
    }
    const suspect = this.#membership.suspicions.suspectOfPing(ack.seq);
    if (suspect === undefined) return;
    // The suspect is alive, but did not refute the suspicion that came with the ping. Restart its timeout.
    suspect.suspicion.restart(now);
    this.#membership.reschedule(suspect.name, suspect.suspicion);
    const relay = ack.from === suspect.name ? undefined : this.#membership.table.get(ack.from);
    // The ack came through another member, which may have the refutation that this host missed. Exchange full state with it.
    if (relay !== undefined) this.#pushPull.request(relay.meta.endpoint, now);
  }

  #runProbeSteps(now: Instant): void {
    for (let step = this.#prober.step(now); step !== undefined; step = this.#prober.step(now)) {
      this.#performProbeStep(step, now);
    }
  }

  #performProbeStep(step: ProbeStep, now: Instant): void {
    switch (step.kind) {
      case 'skipped':
        return this.#piggybackSender.recordPacket(now);
      case 'ping':
        return this.#piggybackSender.ping(step.target.name, step.target.meta.endpoint, step.seq, now);
      case 'ping-indirectly': {
        const { target, seq, relays } = step;
        this.#piggybackSender.pingAllEndpoints(target, seq, now);
        for (const relay of relays) this.#piggybackSender.pingRequest(relay, target, seq, now);
        return;
      }
      case 'connect':
        this.#pushPull.exchangeWith(step.target.meta.endpoint);
        return;
      case 'failed':
        if (this.#membership.suspect(step.target, step.incarnation, this.#name, undefined, now)) {
          this.#piggybackSender.notify(step.target, now);
        }
        return;
      default:
        step satisfies never;
    }
  }

  #sendNacks(now: Instant): void {
    const keepMs = this.#settings.probeIntervalMs;
    for (;;) {
      const requester = this.#indirectProbes.takeOverdue(now, keepMs);
      if (requester === undefined) return;
      this.#piggybackSender.send(requester.to, { kind: 'nack', from: this.#name, seq: requester.seq });
    }
  }

  #advanceSuspicions(now: Instant): void {
    const { suspicions } = this.#membership;
    const lastChanceMs = this.#health.scale(this.#settings.probeTimeoutMs);
    for (;;) {
      const step = suspicions.step(now, lastChanceMs);
      if (step === undefined) return;
      const member = this.#membership.table.get(step.name);
      if (member === undefined) continue;
      if (step.kind === 'over') {
        this.#membership.declareDead(step.name, now);
      } else {
        const seq = step.suspicion.pingSeq ?? this.#nextSeq();
        step.suspicion.pingSeq = seq;
        this.#piggybackSender.pingAllEndpoints(member, seq, now);
        for (const relay of this.#relaysFor(step.name, step.suspicion))
          this.#piggybackSender.pingRequest(relay, member, seq, now);
      }
    }
  }

  /** Chooses members to ping a suspect for us. Skips its accusers, which cannot reach it. The second ping uses twice as many members. */
  #relaysFor(suspect: MemberName, suspicion: Suspicion): readonly Member[] {
    const { table } = this.#membership;
    const count = this.#settings.indirect * suspicion.pingCount;
    return table.sampleAlive(count, suspect, (name) => !suspicion.hasAccuser(name));
  }

  /** Pings some of the dead members. Each ping says that the member is considered dead, so that it can refute that. */
  #pingDeadMembers(now: Instant): void {
    this.#nextDeadPingAt = NEVER;
    for (let count = Math.min(DEAD_PINGS_PER_ROUND, this.#membership.table.deadCount); count > 0; count--) {
      const member = this.#membership.table.nextDead(now);
      if (member === undefined) return;
      this.#piggybackSender.pingAllEndpoints(member, this.#nextSeq(), now);
    }
  }

  #applyUpdates(
    updates: readonly Update[],
    from: MemberName,
    endpoint: Endpoint,
    now: Instant,
  ): readonly ClaimUpdate[] {
    let claims: ClaimUpdate[] | undefined;
    for (const update of updates) {
      if (update.kind === 'claim') {
        if (claims === undefined) claims = [update];
        else claims.push(update);
        continue;
      }
      const previous = this.#membership.table.get(update.name);
      const outcome = this.#membership.apply(update, { isPushPull: false, rebroadcast: true }, now);
      if (update.name === this.#name) {
        // The sender has an outdated record of this host, so send it the current one.
        if (outcome === 'outdated') this.#piggybackSender.sendRecord(this.self, endpoint, now);
        continue;
      }
      if (update.name !== from) continue;
      if (outcome === 'outdated') this.#piggybackSender.notify(from, now);
      else if (outcome === 'changed') this.#onSenderUpdate(previous, update, now);
    }
    return claims ?? NO_CLAIMS;
  }

  /** Exchanges full state with a dead member that reports itself alive. A partition may have healed, so it may know other survivors. */
  #onSenderUpdate(previous: Member | undefined, update: MemberUpdate, now: Instant): void {
    if (previous === undefined || isLive(previous.state) || update.state !== 'alive') return;
    this.#pushPull.request(previous.meta.endpoint, now);
    if (this.#membership.table.deadCount > 0) this.#startFastSync(now);
  }

  #deadPingDelayMs(now: Instant): number {
    if (this.#pushPull.isFastSync(now)) return FAST_SYNC_DEAD_PING_MS;
    return this.#settings.deadRetryMs * (0.75 + this.#random() / 2);
  }

  #startFastSync(now: Instant): void {
    this.#pushPull.startFastSync(now);
    if (!this.#membership.isLeaving)
      this.#nextDeadPingAt = earliest(this.#nextDeadPingAt, after(now, FAST_SYNC_DEAD_PING_MS));
  }

  #nextSeq(): number {
    this.#lastSeq = (this.#lastSeq + 1) % 0x8000_0000;
    return this.#lastSeq;
  }
}
