import type { Random } from '../../lib/prng.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { ElectionOptions } from '../election-types.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Endpoint, Member, MemberMeta, MemberName, Silence } from '../types.ts';
import { isWrittenAlike } from '../wire/codec-updates.ts';
import type { MemberUpdate } from '../wire/message.ts';
import { fromSilenceUpdate, joinSilences, sameSilence, toSilenceUpdate } from '../wire/silence.ts';
import { BroadcastQueue } from './broadcast-queue.ts';
import { KeyedRateLimit } from './keyed-rate-limit.ts';
import type { LocalHealth } from './local-health.ts';
import { isHere, MemberTable, STATE_RANK } from './member-table.ts';
import { MOVED_BACK_MS, NameConflicts, sameEndpoint } from './name-conflicts.ts';
import { Suspicion } from './suspicion.ts';
import { SuspicionTimers } from './suspicion-timers.ts';

/**
 * Applies SWIM updates to the member table. The higher incarnation wins; at equal incarnations dead beats suspect, and suspect beats
 * alive. So only the member itself can refute a suspicion, by raising its incarnation.
 */

/** An update that raises an incarnation by more than this is ignored: no member refutes that often between two updates. */
export const MAX_INCARNATION_JUMP = 2 ** 20;
const MAX_INCARNATION = Number.MAX_SAFE_INTEGER - 2 * MAX_INCARNATION_JUMP;
/** How often a host raises its incarnation against another host that uses its name. */
const OUTBID_PAUSE_MS = 5_000;
/** For this long after joining, updates may describe the past: this host's earlier process, and members that are gone. */
const EARLIER_LIFE_MS = 10_000;

/**
 * `outdated`: the sender thinks that a member is alive in an incarnation that is suspect or gone here, which only that member can
 * refute. Or the sender thinks that this host is suspect or gone, in an earlier incarnation.
 */
export type Outcome = 'nothing' | 'news' | 'outdated';

export type SwimOptions = {
  readonly name: MemberName;
  readonly meta: MemberMeta;
  /** The saved incarnation of this host's last process. If it is too low, gossip corrects it. */
  readonly incarnation: number;
  readonly settings: ElectionSettings;
  readonly random: Random;
  readonly out: Effect[];
  readonly now: Instant;
  /** When the failure detector last saw a member, directly or through a relay; undefined if never. */
  readonly heardAt?: (name: MemberName) => Instant | undefined;
  readonly isNeeded?: ElectionOptions['isNeeded'];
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
  readonly #outbids = new KeyedRateLimit<MemberName>(OUTBID_PAUSE_MS, 1);
  /** When this host first learned of another member. */
  #metAt: Instant | undefined;
  #outbidAt: Instant | undefined;
  #conflictAt: Instant | undefined;
  readonly #changed = new Set<MemberName>();
  #wasBuried = false;
  #self: Member;
  #leaving = false;

  constructor(options: SwimOptions, health: LocalHealth) {
    const { name, meta, incarnation, settings, random, out, now, isNeeded = () => false } = options;
    this.#health = health;
    this.#name = name;
    this.#settings = settings;
    this.#out = out;
    this.table = new MemberTable(name, random, (forgotten) => this.#note(forgotten), isNeeded);
    this.#self = { name, incarnation, state: 'alive', meta, since: now };
    this.#setSelf(incarnation, meta, now);
  }

  get self(): Member {
    return this.#self;
  }

  get leaving(): boolean {
    return this.#leaving;
  }

  /** Returns and clears the members whose record or failure report changed. */
  takeChanged(): readonly MemberName[] {
    if (this.#changed.size === 0) return [];
    const names = [...this.#changed];
    this.#changed.clear();
    return names;
  }

  /** Whether a member has declared this host dead since the last call. */
  takeBurial(): boolean {
    const was = this.#wasBuried;
    this.#wasBuried = false;
    return was;
  }

  /** Sets this host's metadata, and gossips it if its encoding changed. */
  setMeta(meta: MemberMeta, now: Instant): void {
    if (this.#leaving || isWrittenAlike(meta, this.#self.meta)) return;
    this.#setSelf(this.#self.incarnation + 1, meta, now);
    this.#out.push({ kind: 'persist' });
  }

  leave(now: Instant): void {
    this.#leaving = true;
    this.suspicions.clear();
    const { incarnation, meta } = this.#self;
    this.#self = this.table.put(this.#name, incarnation, 'left', meta, now) ?? this.#self;
    this.#note(this.#name);
    this.queue.putMember(this.record(this.#self, now), undefined);
  }

  record(member: Member, now: Instant): MemberUpdate {
    const { name, incarnation, state } = member;
    const silence = state === 'alive' ? undefined : this.table.silence(name);
    return {
      kind: 'member',
      name,
      incarnation,
      state,
      meta: member.meta,
      by: state === 'suspect' ? this.suspicions.get(name)?.firstBy : undefined,
      silence: silence === undefined ? undefined : toSilenceUpdate(silence, now),
    };
  }

  /**
   * Applies a received update. With `isPushPull`, a death counts only as a suspicion, because it may predate the member's return.
   * `rebroadcast` is false if all members are about to get the update by push/pull.
   */
  apply(
    update: MemberUpdate,
    how: { readonly bulk: boolean; readonly spread: boolean },
    now: Instant,
  ): Outcome {
    if (update.incarnation > MAX_INCARNATION) return 'nothing';
    if (update.name === this.#name) return this.#aboutSelf(update, now);
    const known = this.table.get(update.name);
    if (known === undefined) return this.#introduce(update, how.spread, now);
    const ahead = update.incarnation - known.incarnation;
    if (ahead < 0 || ahead > MAX_INCARNATION_JUMP) return 'nothing';
    switch (update.state) {
      case 'alive':
        if (ahead > 0) return this.#revive(known, update, how.spread, now);
        return known.state === 'alive' ? 'nothing' : 'outdated';
      case 'suspect':
        return this.#accuse(known, update, now);
      case 'dead':
        if (how.bulk && isHere(known.state)) return this.#accuse(known, update, now);
        return this.#bury(known, update, how.spread, now);
      case 'left':
        return this.#bury(known, update, how.spread, now);
    }
  }

  /** The member `by`, which may be this host, cannot reach `name`. Returns whether anything changed. */
  suspect(
    name: MemberName,
    incarnation: number,
    by: MemberName,
    silence: Silence | undefined,
    now: Instant,
  ): boolean {
    const known = this.table.get(name);
    if (known === undefined || name === this.#name || this.#leaving) return false;
    if (incarnation < known.incarnation || incarnation - known.incarnation > MAX_INCARNATION_JUMP)
      return false;
    return this.#suspect(known, incarnation, by, silence, now);
  }

  /** Declares a member dead after its suspicion has timed out. */
  declareDead(name: MemberName, now: Instant): void {
    const known = this.table.get(name);
    if (known === undefined) return;
    const update = { ...this.record(known, now), state: 'dead', meta: undefined, by: this.#name } as const;
    this.#bury(known, update, true, now);
  }

  /** Retracts a suspicion that only this host had, without gossiping the retraction. */
  withdraw(name: MemberName, now: Instant): void {
    const known = this.table.get(name);
    if (known?.state !== 'suspect') return;
    this.suspicions.delete(name);
    this.table.endSilence(name);
    this.queue.dropMember(name);
    this.#stand(name, known.incarnation, 'alive', known.meta, now);
  }

  /** Gossips that a dead member has left, which all lbd versions accept. If it is alive after all, it refutes that as usual. */
  declareLeft(name: MemberName, now: Instant): void {
    const known = this.table.get(name);
    if (known?.state === 'dead') this.#bury(known, { ...this.record(known, now), state: 'left' }, true, now);
  }

  /** Forgets a member whose real incarnation is implausibly far from the recorded one. */
  forget(name: MemberName): void {
    this.suspicions.delete(name);
    this.queue.dropMember(name);
    this.table.forget(name);
    this.#note(name);
  }

  /** Resets the timer of a suspicion that has changed. */
  reschedule(name: MemberName, suspicion: Suspicion): void {
    this.suspicions.set(name, suspicion, this.#settings.probeTimeoutMs);
  }

  #introduce(update: MemberUpdate, spread: boolean, now: Instant): Outcome {
    // A member without metadata cannot be reached.
    if (update.meta === undefined) return 'nothing';
    // Hosts forget a dead member at different times, and would otherwise keep reintroducing it to each other.
    if (!isHere(update.state) && this.#hasKnownOthers(now)) return 'nothing';
    const state = update.state === 'suspect' ? 'alive' : update.state;
    const member = this.table.put(update.name, update.incarnation, state, update.meta, now);
    if (member === undefined) return 'nothing';
    this.#metAt ??= now;
    this.#note(update.name);
    if (update.state === 'suspect') this.#accuse(member, update, now);
    if (isHere(update.state)) this.#report('joined', member);
    if (spread && update.state === 'alive') this.queue.putMember(update, undefined);
    return 'news';
  }

  #revive(known: Member, update: MemberUpdate, spread: boolean, now: Instant): Outcome {
    const { name, incarnation } = update;
    const meta = update.meta ?? known.meta;
    if (isHere(known.state) && !sameEndpoint(meta.endpoint, known.meta.endpoint)) {
      const endpoints = this.#conflicts.moved(name, known.meta.endpoint, meta.endpoint, now);
      if (endpoints !== undefined) this.#conflict(name, endpoints);
    }
    this.suspicions.delete(name);
    this.table.endSilence(name);
    const member = this.#stand(name, incarnation, 'alive', meta, now);
    if (spread) this.queue.putMember(update.meta === undefined ? { ...update, meta } : update, undefined);
    else this.queue.dropMember(name);
    if (member !== undefined && known.state !== 'alive') {
      this.#report(known.state === 'suspect' ? 'refuted' : 'returned', member);
    }
    return 'news';
  }

  #accuse(known: Member, update: MemberUpdate, now: Instant): Outcome {
    const { name, incarnation, by } = update;
    // The update names this host as the accuser, but this host has retracted that suspicion.
    if (by === this.#name && this.suspicions.get(name) === undefined) return 'outdated';
    const silence = update.silence === undefined ? undefined : fromSilenceUpdate(update.silence, now);
    return this.#suspect(known, incarnation, by, silence, now) ? 'news' : 'nothing';
  }

  #suspect(
    known: Member,
    incarnation: number,
    by: MemberName | undefined,
    silence: Silence | undefined,
    now: Instant,
  ): boolean {
    const { name } = known;
    if (incarnation === known.incarnation && !isHere(known.state))
      return this.#hush(known, incarnation, silence, now);
    const running = this.suspicions.get(name);
    const firstSilence = this.#hush(known, incarnation, silence, now);
    if (running?.incarnation === incarnation) {
      const confirmed = running.confirm(by);
      const hastened = silence !== undefined && running.hasten(this.#judgedMs(silence), now);
      if (confirmed || hastened) this.reschedule(name, running);
      if (!confirmed && !firstSilence) return false;
    } else {
      this.reschedule(name, this.#newSuspicion(incarnation, by, silence, now));
      const member = this.#stand(name, incarnation, 'suspect', known.meta, now);
      if (member !== undefined) this.#report('suspected', member);
    }
    const update = { kind: 'member', name, incarnation, state: 'suspect', meta: undefined, by } as const;
    this.queue.putMember({ ...update, silence: undefined }, this.table.silence(name));
    return true;
  }

  #bury(known: Member, update: MemberUpdate, spread: boolean, now: Instant): Outcome {
    const { name, incarnation, state } = update;
    const silence = update.silence === undefined ? undefined : fromSilenceUpdate(update.silence, now);
    if (incarnation === known.incarnation && STATE_RANK[state] <= STATE_RANK[known.state]) {
      return this.#hush(known, incarnation, silence, now) ? 'news' : 'nothing';
    }
    this.suspicions.delete(name);
    this.#hush(known, incarnation, silence, now);
    const member = this.#stand(name, incarnation, state, update.meta ?? known.meta, now);
    if (member === undefined) return 'nothing';
    if (spread) this.queue.putMember(withoutMeta(update), this.table.silence(name));
    else this.queue.dropMember(name);
    if (isHere(known.state)) this.#report(state === 'left' ? 'left' : 'died', member);
    return 'news';
  }

  /**
   * Records a failure report about a suspect or dead member, and returns whether it is the first. Later ones still matter to the standbys.
   */
  #hush(member: Member, incarnation: number, silence: Silence | undefined, now: Instant): boolean {
    const { name } = member;
    // A new incarnation means that the member has been alive since the last failure report.
    if (incarnation !== member.incarnation) this.table.endSilence(name);
    if (silence === undefined) return false;
    const before = this.table.silence(name);
    const joined = joinSilences(before, silence, now);
    this.table.setSilence(name, joined);
    if (before?.why === joined.why && sameSilence(before, joined)) return false;
    this.#note(name);
    return before === undefined;
  }

  #newSuspicion(
    incarnation: number,
    by: MemberName | undefined,
    silence: Silence | undefined,
    now: Instant,
  ): Suspicion {
    const { suspicionMinMs, suspicionMaxMs } = this.#settings;
    const here = this.table.hereCount;
    const scale = Math.max(1, Math.log10(here + 1));
    const judged = silence === undefined ? undefined : this.#judgedMs(silence);
    return new Suspicion({
      incarnation,
      by,
      others: judged === undefined ? here - 1 : 0,
      minMs: judged ?? suspicionMinMs * scale,
      maxMs: suspicionMaxMs * scale,
      now,
    });
  }

  /** The suspicion timeout after a failure report: long enough for a refutation, or for an announced restart. */
  #judgedMs(silence: Silence): number {
    const { suspicionMinMs, suspicionMaxMs } = this.#settings;
    return silence.why === 'restarting' ? suspicionMaxMs : suspicionMinMs;
  }

  #aboutSelf(update: MemberUpdate, now: Instant): Outcome {
    const { incarnation, meta } = this.#self;
    const ahead = update.incarnation - incarnation;
    if (this.#leaving || ahead > MAX_INCARNATION_JUMP) return 'nothing';
    if (ahead < 0) return update.state === 'alive' ? 'nothing' : 'outdated';
    if (update.state === 'alive') {
      if (update.meta === undefined || (ahead === 0 && isWrittenAlike(update.meta, meta))) return 'nothing';
      if (!sameEndpoint(update.meta.endpoint, meta.endpoint) && !this.#outbid(update.meta.endpoint, now)) {
        return 'nothing';
      }
    } else if (update.state !== 'left') {
      this.#health.worse();
      this.#wasBuried ||= update.state === 'dead';
    }
    this.#setSelf(update.incarnation + 1, meta, now);
    this.#out.push({ kind: 'persist' });
    return 'news';
  }

  /**
   * Returns whether to raise our incarnation above another endpoint that uses our name. Once, while joining, that is our own earlier
   * process. Later or repeatedly it is another host, and is reported as a name conflict.
   */
  #outbid(endpoint: Endpoint, now: Instant): boolean {
    if (!this.#outbids.allows(this.#name, now)) return false;
    const own = this.#self.meta.endpoint;
    const late = this.#hasKnownOthers(now);
    const again = this.#outbidAt !== undefined && now < after(this.#outbidAt, MOVED_BACK_MS);
    const quiet = this.#conflictAt !== undefined && now < after(this.#conflictAt, MOVED_BACK_MS);
    this.#outbidAt = now;
    if (!(late || again) || quiet) return true;
    this.#conflictAt = now;
    this.#conflict(this.#name, [own, endpoint]);
    return true;
  }

  /** Whether this host joined long enough ago to have received all updates about the past. */
  #hasKnownOthers(now: Instant): boolean {
    return this.#metAt !== undefined && now > after(this.#metAt, EARLIER_LIFE_MS);
  }

  #setSelf(incarnation: number, meta: MemberMeta, now: Instant): void {
    this.#self = this.table.put(this.#name, incarnation, 'alive', meta, now) ?? this.#self;
    this.#note(this.#name);
    this.queue.putMember(this.record(this.#self, now), undefined);
  }

  #stand(
    name: MemberName,
    incarnation: number,
    state: Member['state'],
    meta: MemberMeta,
    now: Instant,
  ): Member | undefined {
    this.#note(name);
    return this.table.put(name, incarnation, state, meta, now);
  }

  #note(name: MemberName): void {
    this.version += 1;
    this.#changed.add(name);
  }

  #report(kind: 'joined' | 'suspected' | 'died' | 'left' | 'returned' | 'refuted', member: Member): void {
    this.#out.push({ kind: 'report', report: { kind, member } });
  }

  #conflict(name: MemberName, endpoints: readonly Endpoint[]): void {
    this.#out.push({ kind: 'report', report: { kind: 'name-conflict', name, endpoints } });
  }
}

function withoutMeta(update: MemberUpdate): MemberUpdate {
  return update.meta === undefined ? update : { ...update, meta: undefined };
}
