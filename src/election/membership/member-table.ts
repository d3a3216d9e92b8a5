import type { Random } from '../../lib/prng.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { Member, MemberMeta, MemberName, MemberState, Silence } from '../types.ts';
import type { MemberUpdate } from '../wire/message.ts';
import { ProbeSchedule } from './probe-schedule.ts';

/** Overflow: a long-dead member that is not in use is evicted. If there is none, the new member is rejected. */
export const MEMBER_LIMIT = 4_096;
/** How long a dead member is kept and pinged, unless this host still forwards packets to it. */
const DEAD_KEPT_MS = 24 * 3_600_000;
/** How many dead members are sampled to choose one to evict. */
const EVICTION_SAMPLE = 16;

/** At equal incarnations the higher rank wins. This is a total order, so all members converge in whatever order updates arrive. */
export const STATE_RANK: Readonly<Record<MemberState, number>> = { alive: 0, suspect: 1, dead: 2, left: 3 };

/**
 * `position` (in the probe schedule) and `rttMicros` carry over to a member's next record. `update` caches a live member's push/pull entry.
 */
type Row = Member & { place: number; rttMicros: number; update: MemberUpdate | undefined };

export function isHere(state: MemberState): boolean {
  return state === 'alive' || state === 'suspect';
}

/** All known members, including this host. Live and dead members have separate probe schedules. */
export class MemberTable {
  readonly #rows = new Map<MemberName, Row>();
  readonly #self: MemberName;
  readonly #onForget: (name: MemberName) => void;
  readonly #isNeeded: (name: MemberName) => boolean;
  readonly #here: ProbeSchedule<Row>;
  readonly #gone: ProbeSchedule<Row>;
  readonly #silences = new Map<MemberName, Silence>();

  /** `onForget` is called for each record that is removed. */
  constructor(
    self: MemberName,
    random: Random,
    onForget: (name: MemberName) => void,
    isNeeded: (name: MemberName) => boolean,
  ) {
    this.#self = self;
    this.#onForget = onForget;
    this.#isNeeded = isNeeded;
    this.#here = new ProbeSchedule(random);
    this.#gone = new ProbeSchedule(random);
  }

  get all(): ReadonlyMap<MemberName, Member> {
    return this.#rows;
  }

  /** The number of other members that are alive or suspect. */
  get hereCount(): number {
    return this.#here.size;
  }

  get goneCount(): number {
    return this.#gone.size;
  }

  /** All members as updates for a push/pull, converted by `toUpdate`. Those of live members are cached. */
  updates(record: (member: Member) => MemberUpdate): MemberUpdate[] {
    const updates: MemberUpdate[] = [];
    for (const row of this.#rows.values()) {
      const update = row.update ?? record(row);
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
    const before = this.#rows.get(name);
    if (before === undefined && this.#rows.size >= MEMBER_LIMIT && !this.#evict()) return undefined;
    const since = before?.state === state ? before.since : now;
    const place = before?.place ?? -1;
    const rttMicros = before?.rttMicros ?? 0;
    const row: Row = { name, incarnation, state, meta, since, place, rttMicros, update: undefined };
    this.#rows.set(name, row);
    if (name !== this.#self) this.#place(row, before);
    return row;
  }

  forget(name: MemberName): void {
    const row = this.#rows.get(name);
    if (row === undefined || name === this.#self) return;
    this.#rows.delete(name);
    this.#silences.delete(name);
    this.#schedule(row.state).remove(row);
    this.#onForget(name);
  }

  /** Forgets a member that has left, unless this host still forwards packets to it. */
  forgetLeft(name: MemberName): void {
    if (this.#rows.get(name)?.state === 'left' && !this.#isNeeded(name)) this.forget(name);
  }

  silence(name: MemberName): Silence | undefined {
    return this.#silences.get(name);
  }

  setSilence(name: MemberName, silence: Silence): void {
    this.#silences.set(name, silence);
  }

  endSilence(name: MemberName): void {
    this.#silences.delete(name);
  }

  nextToProbe(): Member | undefined {
    return this.#here.next();
  }

  /** The current round of probes, from 0. Each member is probed once per round. */
  get probeRound(): number {
    return this.#here.round;
  }

  /** The next dead member to ping. Forgets those that have been dead for too long. */
  nextGone(now: Instant): Member | undefined {
    for (;;) {
      const row = this.#gone.next();
      if (row === undefined || now < after(row.since, DEAD_KEPT_MS) || this.#isNeeded(row.name)) return row;
      this.forget(row.name);
    }
  }

  /** Random other members that are alive or suspect. */
  sampleHere(count: number, except: MemberName | undefined): readonly Member[] {
    return this.#here.sample(count, (row) => row.name !== except);
  }

  sampleAlive(
    count: number,
    except: MemberName | undefined,
    isFit: (name: MemberName) => boolean = () => true,
  ): readonly Member[] {
    return this.#here.sample(count, ({ state, name }) => state === 'alive' && name !== except && isFit(name));
  }

  measured(name: MemberName, rttMs: number): void {
    const row = this.#rows.get(name);
    if (row !== undefined) row.rttMicros = Math.round(rttMs * 1000);
  }

  /** Round-trip time of the last probe that got a direct ack, if any. */
  rttMs(name: MemberName): number | undefined {
    const micros = this.#rows.get(name)?.rttMicros ?? 0;
    return micros === 0 ? undefined : micros / 1000;
  }

  #place(row: Row, before: Row | undefined): void {
    const schedule = this.#schedule(row.state);
    if (before === undefined) return schedule.add(row);
    const old = this.#schedule(before.state);
    if (old === schedule) return schedule.replace(row);
    old.remove(before);
    schedule.add(row);
  }

  #schedule(state: MemberState): ProbeSchedule<Row> {
    return isHere(state) ? this.#here : this.#gone;
  }

  #evict(): boolean {
    let oldest: Row | undefined;
    for (const row of this.#gone.sample(EVICTION_SAMPLE, ({ name }) => !this.#isNeeded(name))) {
      if (oldest === undefined || row.since < oldest.since) oldest = row;
    }
    if (oldest !== undefined) this.forget(oldest.name);
    return oldest !== undefined;
  }
}
