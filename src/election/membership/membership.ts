/** Applies SWIM updates: the higher incarnation wins, then dead over suspect over alive. Only a member itself raises its incarnation. */

import type { Random } from '../../lib/prng.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { ElectionOptions } from '../election-types.ts';
import { livenessOf } from '../member-segments.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Endpoint, Member, MemberFailure, MemberMeta, MemberName } from '../types.ts';
import { hasSameEncoding } from '../wire/codec-meta.ts';
import { fromFailureUpdate, isSameFailure, mergeFailures, toFailureUpdate } from '../wire/failure.ts';
import type { MemberUpdate } from '../wire/message.ts';
import { BroadcastQueue } from './broadcast-queue.ts';
import { KeyedRateLimit } from './keyed-rate-limit.ts';
import type { LocalHealth } from './local-health.ts';
import { isLive, MemberTable, STATE_RANK } from './member-table.ts';
import { CONFLICT_WINDOW_MS, NameConflicts, sameEndpoint } from './name-conflicts.ts';
import type { RestoredMember } from './saved-members.ts';
import { Suspicion } from './suspicion.ts';
import { SuspicionTimers } from './suspicion-timers.ts';

/** An update that raises a member's incarnation by more than this is ignored as bogus: no member raises its own that fast. */
export const MAX_INCARNATION_JUMP = 2 ** 20;
const MAX_INCARNATION = Number.MAX_SAFE_INTEGER - 2 * MAX_INCARNATION_JUMP;
/** Rate limit for raising our incarnation above that of another host that uses the same name. */
const OUTBID_INTERVAL_MS = 5_000;
/** For this long after joining, gossip may still describe this host's earlier process, or members that are long gone. */
const JOIN_WINDOW_MS = 10_000;

/**
 * The result of applying a member update. `outdated` means that the sender has old state: it considers a suspect or dead member
 * alive, or suspects an earlier incarnation of this host. The member concerned should then send its current state.
 */
export type UpdateOutcome = 'nothing' | 'changed' | 'outdated';

export type SwimOptions = {
  readonly name: MemberName;
  readonly meta: MemberMeta;
  /** The SWIM incarnation that the previous lbd process saved. If it is too low, gossip corrects it. */
  readonly incarnation: number;
  readonly savedMembers?: readonly Member[] | undefined;
  readonly settings: ElectionSettings;
  readonly random: Random;
  readonly out: Effect[];
  readonly now: Instant;
  /** When the failure detector last saw a member, directly or by a ping through another member; undefined if never. */
  readonly lastSeenAt?: (name: MemberName) => Instant | undefined;
  /** Whether every member's heartbeats show the incarnation and the claims that this host knows. */
  readonly areAllInSync?: () => boolean;
  readonly isForwardedTo?: ElectionOptions['isForwardedTo'];
};

export class Membership {
  readonly table: MemberTable;
  readonly queue = new BroadcastQueue();
  readonly suspicions = new SuspicionTimers();
  /** Incremented whenever a member's record changes. */
  version = 0;
  readonly #name: MemberName;
  readonly #settings: ElectionSettings;
  readonly #out: Effect[];
  readonly #health: LocalHealth;
  readonly #conflicts = new NameConflicts();
  readonly #outbidRateLimit = new KeyedRateLimit<MemberName>(OUTBID_INTERVAL_MS, 1);
  /** When this host first learned of another member. */
  #joinedAt: Instant | undefined;
  #outbidAt: Instant | undefined;
  #reportedAt: Instant | undefined;
  readonly #changedMembers = new Set<MemberName>();
  #wasDeclaredDead = false;
  #self: Member;
  #isLeaving = false;

  constructor(options: SwimOptions, health: LocalHealth) {
    const { name, meta, incarnation, settings, random, out, now, isForwardedTo = () => false } = options;
    this.#health = health;
    this.#name = name;
    this.#settings = settings;
    this.#out = out;
    this.table = new MemberTable(name, random, (forgotten) => this.#markChanged(forgotten), isForwardedTo);
    this.#self = { name, incarnation, state: 'alive', meta, since: now };
    this.#setSelf(incarnation, meta, now);
  }

  get self(): Member {
    return this.#self;
  }

  get isLeaving(): boolean {
    return this.#isLeaving;
  }

  /** Returns and clears the members whose record or failure report changed. */
  takeChanged(): readonly MemberName[] {
    if (this.#changedMembers.size === 0) return [];
    const names = [...this.#changedMembers];
    this.#changedMembers.clear();
    return names;
  }

  /** Whether a member has declared this host dead since the last call. */
  takeDeclaredDead(): boolean {
    const wasDeclaredDead = this.#wasDeclaredDead;
    this.#wasDeclaredDead = false;
    return wasDeclaredDead;
  }

  /** Sets this host's metadata, and gossips it if its encoding changed. */
  setMeta(meta: MemberMeta, now: Instant): void {
    if (this.#isLeaving || hasSameEncoding(meta, this.#self.meta)) return;
    this.#setSelf(this.#self.incarnation + 1, meta, now);
    this.#out.push({ kind: 'persist' });
  }

  leave(now: Instant): void {
    this.#isLeaving = true;
    this.suspicions.clear();
    const { incarnation, meta } = this.#self;
    this.#self = this.table.put(this.#name, incarnation, 'left', meta, now) ?? this.#self;
    this.#markChanged(this.#name);
    this.queue.putMember(this.toUpdate(this.#self, now), undefined);
  }

  toUpdate(member: Member, now: Instant): MemberUpdate {
    const { name, incarnation, state } = member;
    const failure = state === 'alive' ? undefined : this.table.failure(name);
    return {
      kind: 'member',
      name,
      incarnation,
      state,
      meta: member.meta,
      by: state === 'suspect' ? this.suspicions.get(name)?.firstAccuser : undefined,
      failure: failure === undefined ? undefined : toFailureUpdate(failure, now),
    };
  }

  /** Applies a member update. A `dead` state from a full state exchange may be old, so it only makes the member suspect. */
  apply(
    update: MemberUpdate,
    options: { readonly isPushPull: boolean; readonly rebroadcast: boolean },
    now: Instant,
  ): UpdateOutcome {
    if (update.incarnation > MAX_INCARNATION) return 'nothing';
    if (update.name === this.#name) return this.#applyAboutSelf(update, now);
    const current = this.table.get(update.name);
    if (current === undefined) return this.#addMember(update, options.rebroadcast, now);
    const incarnationLead = update.incarnation - current.incarnation;
    if (incarnationLead < 0 || incarnationLead > MAX_INCARNATION_JUMP) return 'nothing';
    switch (update.state) {
      case 'alive':
        if (incarnationLead > 0) return this.#applyAlive(current, update, options.rebroadcast, now);
        return current.state === 'alive' ? 'nothing' : 'outdated';
      case 'suspect':
        return this.#applySuspect(current, update, now);
      case 'dead':
        if (options.isPushPull && isLive(current.state)) return this.#applySuspect(current, update, now);
        return this.#applyDeadOrLeft(current, update, options.rebroadcast, now);
      case 'left':
        return this.#applyDeadOrLeft(current, update, options.rebroadcast, now);
    }
  }

  /** Marks `name` as suspect, because `accuser` (possibly this host) cannot reach it. Returns whether anything changed. */
  suspect(
    name: MemberName,
    incarnation: number,
    accuser: MemberName,
    failure: MemberFailure | undefined,
    now: Instant,
  ): boolean {
    const current = this.table.get(name);
    if (current === undefined || name === this.#name || this.#isLeaving) return false;
    if (incarnation < current.incarnation || incarnation - current.incarnation > MAX_INCARNATION_JUMP)
      return false;
    return this.#suspect(current, incarnation, accuser, failure, now);
  }

  /** Declares a member dead after its suspicion has timed out. */
  declareDead(name: MemberName, now: Instant): void {
    const current = this.table.get(name);
    if (current === undefined) return;
    const update = {
      ...this.toUpdate(current, now),
      state: 'dead',
      meta: undefined,
      by: this.#name,
    } as const;
    this.#applyDeadOrLeft(current, update, true, now);
  }

  /** Compares what a suspect says about itself with this host's record of it. */
  checkSuspect(name: MemberName, incarnation: number, meta?: MemberMeta): void {
    const [current, suspicion] = [this.table.get(name), this.suspicions.get(name)];
    if (current === undefined || suspicion === undefined) return;
    suspicion.isRecordOutdated ||=
      incarnation !== current.incarnation || !hasSameEncoding(meta ?? current.meta, current.meta);
  }

  /**
   * Withdraws a suspicion that only this host raised: marks the member alive again, without gossip. A new process must refute the
   * suspicion instead, because only the refutation carries its metadata, such as that its host has booted.
   */
  retractSuspicion(name: MemberName, now: Instant): void {
    const current = this.table.get(name);
    const suspicion = this.suspicions.get(name);
    if (current?.state !== 'suspect' || suspicion?.isOnlyAccuser(this.#name) !== true) return;
    if (suspicion.isRecordOutdated || livenessOf(current, this.table.failure(name)) === 'ended') return;
    this.suspicions.delete(name);
    this.table.clearFailure(name);
    this.queue.dropMember(name);
    const member = this.#storeMember(name, current.incarnation, 'alive', current.meta, now);
    if (member !== undefined) this.#report('refuted', member);
  }

  /** Gossips that a dead member has left for good. All lbd versions accept this update. A member that is still alive refutes it. */
  declareLeft(name: MemberName, now: Instant): void {
    const current = this.table.get(name);
    if (current?.state === 'dead')
      this.#applyDeadOrLeft(current, { ...this.toUpdate(current, now), state: 'left' }, true, now);
  }

  /** Adds a member from the state file, unless gossip has already reported it. */
  restore({ name, incarnation, state, meta, since, failure }: RestoredMember): void {
    if (this.table.get(name) !== undefined) return;
    const member = this.#storeMember(name, incarnation, state, meta, since);
    if (member !== undefined && failure !== undefined) this.table.setFailure(name, failure);
  }

  /** Removes all state about a member. Used when its recorded incarnation is implausibly far from its real one. */
  forget(name: MemberName): void {
    this.suspicions.delete(name);
    this.queue.dropMember(name);
    this.table.forget(name);
    this.#markChanged(name);
  }

  /** Starts or resets the timer of a member's suspicion, after its timeout has changed. */
  reschedule(name: MemberName, suspicion: Suspicion): void {
    this.suspicions.set(name, suspicion, this.#settings.probeTimeoutMs);
  }

  #addMember(update: MemberUpdate, rebroadcast: boolean, now: Instant): UpdateOutcome {
    // Ignore an unknown member without metadata, because this host would have no address for it.
    if (update.meta === undefined) return 'nothing';
    // Ignore an unknown dead member, except soon after joining. Hosts forget it at different times, and would keep reintroducing it.
    if (!isLive(update.state) && this.#isPastJoinWindow(now)) return 'nothing';
    const state = update.state === 'suspect' ? 'alive' : update.state;
    const member = this.table.put(update.name, update.incarnation, state, update.meta, now);
    if (member === undefined) return 'nothing';
    this.#joinedAt ??= now;
    this.#markChanged(update.name);
    if (update.state === 'suspect') this.#applySuspect(member, update, now);
    if (isLive(update.state)) this.#report('joined', member);
    if (rebroadcast && update.state === 'alive') this.queue.putMember(update, undefined);
    return 'changed';
  }

  #applyAlive(current: Member, update: MemberUpdate, rebroadcast: boolean, now: Instant): UpdateOutcome {
    const { name, incarnation } = update;
    const meta = update.meta ?? current.meta;
    if (isLive(current.state) && !sameEndpoint(meta.endpoint, current.meta.endpoint)) {
      const endpoints = this.#conflicts.recordEndpointChange(name, current.meta, meta, now);
      if (endpoints !== undefined) this.#reportConflict(name, endpoints);
    }
    this.suspicions.delete(name);
    this.table.clearFailure(name);
    const member = this.#storeMember(name, incarnation, 'alive', meta, now);
    if (rebroadcast)
      this.queue.putMember(update.meta === undefined ? { ...update, meta } : update, undefined);
    else this.queue.dropMember(name);
    if (member !== undefined && current.state !== 'alive') {
      this.#report(current.state === 'suspect' ? 'refuted' : 'returned', member);
    }
    return 'changed';
  }

  #applySuspect(current: Member, update: MemberUpdate, now: Instant): UpdateOutcome {
    const { name, incarnation, by: accuser } = update;
    // Ignore this host's own suspicion when gossip brings it back after this host has retracted it.
    if (accuser === this.#name && this.suspicions.get(name) === undefined) return 'outdated';
    const failure = update.failure === undefined ? undefined : fromFailureUpdate(update.failure, now);
    return this.#suspect(current, incarnation, accuser, failure, now) ? 'changed' : 'nothing';
  }

  #suspect(
    current: Member,
    incarnation: number,
    accuser: MemberName | undefined,
    failure: MemberFailure | undefined,
    now: Instant,
  ): boolean {
    const { name } = current;
    if (incarnation === current.incarnation && !isLive(current.state))
      return this.#recordFailure(current, incarnation, failure, now);
    const suspicion = this.suspicions.get(name);
    const isFirstReport = this.#recordFailure(current, incarnation, failure, now);
    if (suspicion?.incarnation === incarnation) {
      const isConfirmed = suspicion.confirm(accuser);
      const isShortened =
        failure !== undefined && suspicion.shorten(this.#timeoutAfterReportMs(failure), now);
      if (isConfirmed || isShortened) this.reschedule(name, suspicion);
      if (!isConfirmed && !isFirstReport) return false;
    } else {
      this.reschedule(name, this.#newSuspicion(incarnation, accuser, failure, now));
      const member = this.#storeMember(name, incarnation, 'suspect', current.meta, now);
      if (member !== undefined) this.#report('suspected', member);
    }
    const update = {
      kind: 'member',
      name,
      incarnation,
      state: 'suspect',
      meta: undefined,
      by: accuser,
    } as const;
    this.queue.putMember({ ...update, failure: undefined }, this.table.failure(name));
    return true;
  }

  #applyDeadOrLeft(current: Member, update: MemberUpdate, rebroadcast: boolean, now: Instant): UpdateOutcome {
    const { name, incarnation, state } = update;
    const failure = update.failure === undefined ? undefined : fromFailureUpdate(update.failure, now);
    if (incarnation === current.incarnation && STATE_RANK[state] <= STATE_RANK[current.state]) {
      return this.#recordFailure(current, incarnation, failure, now) ? 'changed' : 'nothing';
    }
    this.suspicions.delete(name);
    this.#recordFailure(current, incarnation, failure, now);
    const member = this.#storeMember(name, incarnation, state, update.meta ?? current.meta, now);
    if (member === undefined) return 'nothing';
    if (rebroadcast) this.queue.putMember(withoutMeta(update), this.table.failure(name));
    else this.queue.dropMember(name);
    if (isLive(current.state)) this.#report(state === 'left' ? 'left' : 'died', member);
    return 'changed';
  }

  /** Merges a neighbour's report that a member has failed. Returns true for the first report. Later ones adjust the failover time. */
  #recordFailure(
    member: Member,
    incarnation: number,
    failure: MemberFailure | undefined,
    now: Instant,
  ): boolean {
    const { name } = member;
    // Drop the previous failure report if the incarnation has changed, because the member has been alive since.
    if (incarnation !== member.incarnation) this.table.clearFailure(name);
    if (failure === undefined) return false;
    const previous = this.table.failure(name);
    const merged = mergeFailures(previous, failure, now);
    this.table.setFailure(name, merged);
    if (previous?.why === merged.why && isSameFailure(previous, merged)) return false;
    this.#markChanged(name);
    return previous === undefined;
  }

  #newSuspicion(
    incarnation: number,
    accuser: MemberName | undefined,
    failure: MemberFailure | undefined,
    now: Instant,
  ): Suspicion {
    const { suspicionMinMs, suspicionMaxMs } = this.#settings;
    const liveCount = this.table.liveCount;
    const scale = Math.max(1, Math.log10(liveCount + 1));
    const reportedTimeoutMs = failure === undefined ? undefined : this.#timeoutAfterReportMs(failure);
    return new Suspicion({
      incarnation,
      accuser,
      possibleConfirmers: reportedTimeoutMs === undefined ? liveCount - 1 : 0,
      minMs: reportedTimeoutMs ?? suspicionMinMs * scale,
      maxMs: suspicionMaxMs * scale,
      now,
    });
  }

  /** How long a member stays suspect after a failure report: long enough to refute it, or to finish an announced restart. */
  #timeoutAfterReportMs(failure: MemberFailure): number {
    const { suspicionMinMs, suspicionMaxMs } = this.#settings;
    return failure.why === 'restarting' ? suspicionMaxMs : suspicionMinMs;
  }

  #applyAboutSelf(update: MemberUpdate, now: Instant): UpdateOutcome {
    const { incarnation, meta } = this.#self;
    const incarnationLead = update.incarnation - incarnation;
    if (this.#isLeaving || incarnationLead > MAX_INCARNATION_JUMP) return 'nothing';
    if (incarnationLead < 0) return update.state === 'alive' ? 'nothing' : 'outdated';
    if (update.state === 'alive') {
      if (update.meta === undefined || (incarnationLead === 0 && hasSameEncoding(update.meta, meta)))
        return 'nothing';
      if (!sameEndpoint(update.meta.endpoint, meta.endpoint) && !this.#tryOutbid(update.meta.endpoint, now)) {
        return 'nothing';
      }
    } else if (update.state !== 'left') {
      this.#health.worsen();
      this.#wasDeclaredDead ||= update.state === 'dead';
    }
    this.#setSelf(update.incarnation + 1, meta, now);
    this.#out.push({ kind: 'persist' });
    return 'changed';
  }

  /** Handles another host with our name, and returns whether to raise our incarnation. Just after joining, it may be our old process. */
  #tryOutbid(endpoint: Endpoint, now: Instant): boolean {
    if (!this.#outbidRateLimit.allows(this.#name, now)) return false;
    const ownEndpoint = this.#self.meta.endpoint;
    const isAfterJoin = this.#isPastJoinWindow(now);
    const isRepeated = this.#outbidAt !== undefined && now < after(this.#outbidAt, CONFLICT_WINDOW_MS);
    const wasReported = this.#reportedAt !== undefined && now < after(this.#reportedAt, CONFLICT_WINDOW_MS);
    this.#outbidAt = now;
    if (!(isAfterJoin || isRepeated) || wasReported) return true;
    this.#reportedAt = now;
    this.#reportConflict(this.#name, [ownEndpoint, endpoint]);
    return true;
  }

  /** Whether this host joined long enough ago that gossip about its earlier process and about long-dead members has ended. */
  #isPastJoinWindow(now: Instant): boolean {
    return this.#joinedAt !== undefined && now > after(this.#joinedAt, JOIN_WINDOW_MS);
  }

  #setSelf(incarnation: number, meta: MemberMeta, now: Instant): void {
    this.#self = this.table.put(this.#name, incarnation, 'alive', meta, now) ?? this.#self;
    this.#markChanged(this.#name);
    this.queue.putMember(this.toUpdate(this.#self, now), undefined);
  }

  #storeMember(
    name: MemberName,
    incarnation: number,
    state: Member['state'],
    meta: MemberMeta,
    now: Instant,
  ): Member | undefined {
    this.#markChanged(name);
    return this.table.put(name, incarnation, state, meta, now);
  }

  #markChanged(name: MemberName): void {
    this.version += 1;
    this.#changedMembers.add(name);
  }

  #report(kind: 'joined' | 'suspected' | 'died' | 'left' | 'returned' | 'refuted', member: Member): void {
    this.#out.push({ kind: 'report', report: { kind, member } });
  }

  #reportConflict(name: MemberName, endpoints: readonly Endpoint[]): void {
    this.#out.push({ kind: 'report', report: { kind: 'name-conflict', name, endpoints } });
  }
}

function withoutMeta(update: MemberUpdate): MemberUpdate {
  return update.meta === undefined ? update : { ...update, meta: undefined };
}
