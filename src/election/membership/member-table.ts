import type { Random } from '../../lib/prng.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { Member, MemberFailure, MemberMeta, MemberName, MemberState } from '../types.ts';
import type { MemberUpdate } from '../wire/message.ts';
import { ProbeSchedule } from './probe-schedule.ts';

/** The size of the member table. When it is full, a long-dead member is evicted; if there is none, a new member is rejected. */
export const MAX_MEMBERS = 4_096;
/** How long a dead member is remembered and pinged. It stays longer while this host still forwards connections to it. */
export const DEAD_RETENTION_MS = 24 * 3_600_000;
/** How many dead members are sampled to choose one to evict. */
const EVICTION_SAMPLE = 16;

/** The precedence of member states at equal incarnation: the higher number wins. So the order in which updates arrive is irrelevant. */
export const STATE_RANK: Readonly<Record<MemberState, number>> = { alive: 0, suspect: 1, dead: 2, left: 3 };

/** A member, with its index in the probe schedule, its last round-trip time, and its cached entry for full state exchanges. */
type MemberRow = Member & { position: number; rttMicros: number; update: MemberUpdate | undefined };

export function isLive(state: MemberState): boolean {
  return state === 'alive' || state === 'suspect';
}

/** All known members, including this host. Live and dead members have separate probe schedules. */
export class MemberTable {
  readonly #rows = new Map<MemberName, MemberRow>();
  readonly #self: MemberName;
  readonly #onForget: (name: MemberName) => void;
  readonly #isForwardedTo: (name: MemberName) => boolean;
  readonly #liveSchedule: ProbeSchedule<MemberRow>;
  readonly #deadSchedule: ProbeSchedule<MemberRow>;
  readonly #failures = new Map<MemberName, MemberFailure>();

  constructor(
    self: MemberName,
    random: Random,
    onForget: (name: MemberName) => void,
    isForwardedTo: (name: MemberName) => boolean,
  ) {
    this.#self = self;
    this.#onForget = onForget;
    this.#isForwardedTo = isForwardedTo;
    this.#liveSchedule = new ProbeSchedule(random);
    this.#deadSchedule = new ProbeSchedule(random);
  }

  get all(): ReadonlyMap<MemberName, Member> {
    return this.#rows;
  }

  /** The number of other members that are alive or suspect. */
  get liveCount(): number {
    return this.#liveSchedule.size;
  }

  get deadCount(): number {
    return this.#deadSchedule.size;
  }

  /** All members as gossip updates, for a full state exchange. The result of `toUpdate` is cached for members that are alive. */
  updates(toUpdate: (member: Member) => MemberUpdate): MemberUpdate[] {
    const updates: MemberUpdate[] = [];
    for (const row of this.#rows.values()) {
      const update = row.update ?? toUpdate(row);
      if (row.state === 'alive') row.update = update;
      updates.push(update);
    }
    return updates;
  }

  get(name: MemberName): Member | undefined {
    return this.#rows.get(name);
  }

  /** Stores a member and returns its new record; undefined if the table is full of live members. */
  put(
    name: MemberName,
    incarnation: number,
    state: MemberState,
    meta: MemberMeta,
    now: Instant,
  ): Member | undefined {
    const previous = this.#rows.get(name);
    if (previous === undefined && this.#rows.size >= MAX_MEMBERS && !this.#evict()) return undefined;
    const since = previous?.state === state ? previous.since : now;
    const position = previous?.position ?? -1;
    const rttMicros = previous?.rttMicros ?? 0;
    const row: MemberRow = { name, incarnation, state, meta, since, position, rttMicros, update: undefined };
    this.#rows.set(name, row);
    if (name !== this.#self) this.#reschedule(row, previous);
    return row;
  }

  forget(name: MemberName): void {
    const row = this.#rows.get(name);
    if (row === undefined || name === this.#self) return;
    this.#rows.delete(name);
    this.#failures.delete(name);
    this.#scheduleFor(row.state).remove(row);
    this.#onForget(name);
  }

  /** Forgets a member that has left, unless this host still forwards packets to it. */
  forgetLeft(name: MemberName): void {
    if (this.#rows.get(name)?.state === 'left' && !this.#isForwardedTo(name)) this.forget(name);
  }

  failure(name: MemberName): MemberFailure | undefined {
    return this.#failures.get(name);
  }

  setFailure(name: MemberName, failure: MemberFailure): void {
    this.#failures.set(name, failure);
  }

  clearFailure(name: MemberName): void {
    this.#failures.delete(name);
  }

  nextToProbe(): Member | undefined {
    return this.#liveSchedule.next();
  }

  /** The current round of probes, from 0. Each member is probed once per round. */
  get probeRound(): number {
    return this.#liveSchedule.round;
  }

  /** The next dead member to ping. Forgets those that have been dead for too long. */
  nextDead(now: Instant): Member | undefined {
    for (;;) {
      const row = this.#deadSchedule.next();
      if (row === undefined || now < after(row.since, DEAD_RETENTION_MS) || this.#isForwardedTo(row.name))
        return row;
      this.forget(row.name);
    }
  }

  sampleLive(count: number, except: MemberName | undefined): readonly Member[] {
    return this.#liveSchedule.sample(count, (row) => row.name !== except);
  }

  sampleAlive(
    count: number,
    except: MemberName | undefined,
    accepts: (name: MemberName) => boolean = () => true,
  ): readonly Member[] {
    return this.#liveSchedule.sample(
      count,
      ({ state, name }) => state === 'alive' && name !== except && accepts(name),
    );
  }

  recordRtt(name: MemberName, rttMs: number): void {
    const row = this.#rows.get(name);
    if (row !== undefined) row.rttMicros = Math.round(rttMs * 1000);
  }

  /** Round-trip time of the last probe that got a direct ack, if any. */
  rttMs(name: MemberName): number | undefined {
    const micros = this.#rows.get(name)?.rttMicros ?? 0;
    return micros === 0 ? undefined : micros / 1000;
  }

  #reschedule(row: MemberRow, previous: MemberRow | undefined): void {
    const schedule = this.#scheduleFor(row.state);
    if (previous === undefined) return schedule.add(row);
    const oldSchedule = this.#scheduleFor(previous.state);
    if (oldSchedule === schedule) return schedule.replace(row);
    oldSchedule.remove(previous);
    schedule.add(row);
  }

  #scheduleFor(state: MemberState): ProbeSchedule<MemberRow> {
    return isLive(state) ? this.#liveSchedule : this.#deadSchedule;
  }

  #evict(): boolean {
    let oldest: MemberRow | undefined;
    for (const row of this.#deadSchedule.sample(EVICTION_SAMPLE, ({ name }) => !this.#isForwardedTo(name))) {
      if (oldest === undefined || row.since < oldest.since) oldest = row;
    }
    if (oldest !== undefined) this.forget(oldest.name);
    return oldest !== undefined;
  }
}
