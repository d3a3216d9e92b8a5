import { Alarms } from '../../lib/alarms.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex } from '../types.ts';
import { type FrameNeed, FramePace } from '../wire/frame-rate-limit.ts';

/**
 * Announces on the segment where an address is: gratuitous ARP as request and as reply (RFC 5227 3), or an unsolicited
 * neighbour advertisement (RFC 4861 7.2.6). lbd repeats that over the first seconds, because a frame may be lost and some
 * hosts believe only one of the two ARP forms. With `announce_interval` it goes on after that.
 *
 * Announcements that clients wait for leave at once; all others wait for room below the ARP limit of switch ports
 * (`frame-rate-limit.ts`). Where that limit is exceeded anyway, because many addresses were taken over, all go at the rates below.
 * With many IPv4 addresses, the first form of all of them goes out before any second form.
 */
export const ANNOUNCE_AT_MS: Readonly<Record<Family, readonly number[]>> = {
  v4: [0, 100, 500, 1_500, 3_000],
  // MAX_NEIGHBOR_ADVERTISEMENT, RetransTimer apart.
  v6: [0, 1_000, 2_000],
};

const FRAMES_PER_S = { first: 5_000, correction: 2_000, repeat: 1_000 } as const;
const BURST_FRAMES = 256;
/** When the spare lane needs more frames than this to keep `announce_interval`, it has the rate of repeats. */
const SPARE_FRAMES_PER_S = 4;

/**
 * `first`: clients have another MAC or none, and wait for it. `correction`: clients have just heard another MAC. `fresh`: the
 * address is new, so clients ask for it. `second`: the second form of these. `repeat`: the rest of a series. `spare`: clients
 * most likely know it already.
 */
type Lane = 'first' | 'correction' | 'fresh' | 'second' | 'repeat' | 'spare';

/** What waits for room below the limit, and how. */
const NEEDS: Readonly<Record<Lane, FrameNeed | undefined>> = {
  first: undefined,
  correction: undefined,
  fresh: 'wanted',
  second: 'wanted',
  repeat: 'repeat',
  spare: 'reminder',
};

type Schedule = {
  readonly ifIndex: IfIndex;
  /** Index in ANNOUNCE_AT_MS of the next announcement; undefined: the next one of `announce_interval`. */
  readonly next: number | undefined;
  readonly at: Instant;
  readonly lane: Lane;
  /** Which rate counts when there is no limit. */
  readonly rate: keyof typeof FRAMES_PER_S;
  /** IPv4: the first form was sent, the second is due. */
  readonly isSecondForm: boolean;
};

/** Frames to send for one address. `both` is two frames of ARP, but one neighbour advertisement. */
export type Announcement = {
  readonly ifIndex: IfIndex;
  readonly ip: Ip;
  readonly form: 'first' | 'second' | 'both';
};

/** The number of frames of an announcement. */
export function frameCount({ ip, form }: Pick<Announcement, 'ip' | 'form'>): number {
  return familyOf(ip) === 'v4' && form === 'both' ? FORMS.length : 1;
}

/** The most urgent first. */
const LANES = ['first', 'correction', 'fresh', 'second', 'repeat', 'spare'] as const;
/** Gratuitous ARP is a request and a reply. */
const FORMS = ['first', 'second'] as const;
/** After a frame that the NIC did not send, lbd announces once more this much later, unless a series is under way. */
const UNSENT_RETRY_MS = 1_000;

export class Announcing {
  readonly #schedules = new Map<Ip, Schedule>();
  /** When each address is due. */
  readonly #lanes: Readonly<Record<Lane, Alarms<Ip>>> = {
    first: new Alarms(),
    correction: new Alarms(),
    fresh: new Alarms(),
    second: new Alarms(),
    repeat: new Alarms(),
    spare: new Alarms(),
  };
  /** One budget for each rate, so that none waits for another. */
  readonly #budgets = {
    first: new TokenBucket(FRAMES_PER_S.first, BURST_FRAMES),
    correction: new TokenBucket(FRAMES_PER_S.correction, BURST_FRAMES),
    repeat: new TokenBucket(FRAMES_PER_S.repeat, BURST_FRAMES),
  };
  readonly #pace: FramePace;
  #advancedAt = instant(0);
  /** How often each address was announced since it was taken. */
  readonly #sent = new Map<Ip, number>();
  /** How many of its frames the NIC did not send. */
  readonly #unsent = new Map<Ip, number>();
  /** `announce_interval`; 0: none after the first seconds. */
  #intervalMs = 0;

  constructor(pace = new FramePace()) {
    this.#pace = pace;
  }

  /** Announces `ip` over the next seconds, from `now` on. */
  start(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#schedule(ip, { ifIndex, next: 0, at: now, lane: 'first', rate: 'first', isSecondForm: false });
  }

  /** The same for an address that nobody had lately: no client waits for its first announcement. */
  startFresh(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    this.#schedule(ip, { ifIndex, next: 0, at, lane: 'fresh', rate: 'first', isSecondForm: false });
  }

  /** Announces `ip` once, at `at`, unless a whole series is under way. */
  once(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    this.#once(ip, ifIndex, at, 'correction');
  }

  /** Announces `ip` once, at low priority: clients know it, unless they missed a frame. */
  remind(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#once(ip, ifIndex, now, 'spare');
  }

  #once(ip: Ip, ifIndex: IfIndex, at: Instant, lane: 'correction' | 'spare'): void {
    if (this.#isSeries(ip)) return;
    const next = ANNOUNCE_AT_MS[familyOf(ip)].length - 1;
    const rate = lane === 'spare' ? 'repeat' : lane;
    this.#schedule(ip, { ifIndex, next, at, lane, rate, isSecondForm: false });
  }

  /** Announces `ip` again over the next seconds, because clients have heard another MAC. */
  again(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    if (this.#schedules.get(ip)?.lane === 'first') return;
    const lane = 'correction';
    this.#schedule(ip, { ifIndex, next: 0, at: now, lane, rate: lane, isSecondForm: false });
  }

  /** Ends a series that is under way, unless its first announcement is still due. */
  quiet(ip: Ip): void {
    const schedule = this.#schedules.get(ip);
    if (schedule === undefined || !this.#isSeries(ip)) return;
    if (schedule.lane === 'first' || schedule.lane === 'fresh') return;
    this.#unschedule(ip);
    this.#later(ip, schedule, schedule.at);
  }

  stop(ip: Ip): void {
    this.#unschedule(ip);
    this.#sent.delete(ip);
    this.#unsent.delete(ip);
  }

  /** From now on, announces each of `held` every `intervalMs`; 0 is never. */
  every(intervalMs: number, held: Iterable<readonly [Ip, IfIndex]>, now: Instant): void {
    if (intervalMs === this.#intervalMs) return;
    this.#intervalMs = intervalMs;
    for (const [ip, ifIndex] of held) {
      if (this.#isSeries(ip)) continue;
      this.#unschedule(ip);
      this.#later(ip, { ifIndex }, now);
    }
  }

  /** How often `ip` was announced since it was taken, counting only frames that left. */
  count(ip: Ip): number {
    return this.#sent.get(ip) ?? 0;
  }

  /** How many frames of its announcements did not leave, since it was taken. */
  unsentCount(ip: Ip): number {
    return this.#unsent.get(ip) ?? 0;
  }

  /** The caller did not make an announcement that `advance()` returned. */
  notMade({ ip, form }: Pick<Announcement, 'ip' | 'form'>): void {
    if (form !== 'second') this.#sent.set(ip, Math.max(0, this.count(ip) - 1));
  }

  /** The NIC did not send a frame for `ip`. lbd announces it once more, unless a series is under way. */
  unsent(ip: Ip, ifIndex: IfIndex, form: 'first' | 'second', now: Instant): void {
    this.notMade({ ip, form });
    this.#unsent.set(ip, this.unsentCount(ip) + 1);
    this.once(ip, ifIndex, after(now, UNSENT_RETRY_MS));
  }

  /** Returns what is due and may leave now, the most urgent first. */
  advance(now: Instant): readonly Announcement[] {
    this.#advancedAt = now;
    const announcements = new Map<Ip, Announcement>();
    const finished: (readonly [Ip, Schedule])[] = [];
    // Two passes: the first one makes the second ARP forms due.
    for (const _ of FORMS) {
      for (const [ip, schedule] of this.#takeAll(now)) {
        const { ifIndex, isSecondForm } = schedule;
        const hasSecond = familyOf(ip) === 'v4' && !isSecondForm;
        if (!isSecondForm) this.#sent.set(ip, this.count(ip) + 1);
        const isWhole = !hasSecond && (!isSecondForm || announcements.has(ip));
        const form = isWhole ? 'both' : isSecondForm ? 'second' : 'first';
        announcements.set(ip, { ifIndex, ip, form });
        if (hasSecond) this.#schedule(ip, { ...schedule, lane: laneOfSecond(schedule), isSecondForm: true });
        else finished.push([ip, schedule]);
      }
    }
    // Only now, so that a late call makes one announcement for each address and not all that it missed.
    for (const [ip, schedule] of finished) this.#follow(ip, schedule, now);
    return [...announcements.values()];
  }

  deadline(): Instant {
    let first: Instant = NEVER;
    for (const lane of LANES) {
      const due = this.#lanes[lane].first();
      if (due < first) first = earliest(first, latest(due, this.#readyAt(lane)));
    }
    return first;
  }

  /** When the next address of the lane may be announced. */
  #readyAt(lane: Lane): Instant {
    const ip = this.#lanes[lane].peekDue(NEVER);
    const schedule = ip === undefined ? undefined : this.#schedules.get(ip);
    if (ip === undefined || schedule === undefined) return NEVER;
    const need = this.#needOf(ip, schedule, this.#advancedAt);
    if (need === undefined) return this.#budgets[schedule.rate].readyAt(1);
    return this.#pace.readyAt(need, schedule.ifIndex, ip);
  }

  /** Takes the frame from the limit of the port, or where that does not count, from the budget of its rate. */
  #mayLeave(ip: Ip, schedule: Schedule, now: Instant): boolean {
    const need = this.#needOf(ip, schedule, now);
    if (need !== undefined) return this.#pace.take(need, schedule.ifIndex, ip, now);
    if (this.#budgets[schedule.rate].take(1, now) === 0) return false;
    this.#pace.sent(schedule.ifIndex, ip, now);
    return true;
  }

  /** Undefined: the frame does not wait for the limit of the port. */
  #needOf(ip: Ip, { lane, ifIndex }: Schedule, now: Instant): FrameNeed | undefined {
    if (lane === 'spare' && this.#intervalMs > 0) {
      const neededPerS = (FORMS.length * this.#lanes.spare.size * 1_000) / this.#intervalMs;
      if (neededPerS > SPARE_FRAMES_PER_S) return undefined;
    }
    return this.#pace.isOpen(ifIndex, ip, now) ? undefined : NEEDS[lane];
  }

  #isSeries(ip: Ip): boolean {
    const schedule = this.#schedules.get(ip);
    return schedule?.next !== undefined;
  }

  /** Schedules what follows an announcement. */
  #follow(ip: Ip, schedule: Schedule, now: Instant): void {
    const series = ANNOUNCE_AT_MS[familyOf(ip)];
    const next = (schedule.next ?? series.length) + 1;
    const [doneMs, nextMs] = series.slice(next - 1);
    if (doneMs === undefined || nextMs === undefined) return this.#later(ip, schedule, now);
    const at = after(now, nextMs - doneMs);
    this.#schedule(ip, { ...schedule, next, at, lane: 'repeat', rate: 'repeat', isSecondForm: false });
  }

  #later(ip: Ip, { ifIndex }: Pick<Schedule, 'ifIndex'>, now: Instant): void {
    if (this.#intervalMs === 0) return;
    const at = after(now, this.#intervalMs);
    const lane = 'spare';
    this.#schedule(ip, { ifIndex, next: undefined, at, lane, rate: 'repeat', isSecondForm: false });
  }

  #takeAll(now: Instant): readonly (readonly [Ip, Schedule])[] {
    const taken: (readonly [Ip, Schedule])[] = [];
    for (const lane of LANES) this.#take(this.#lanes[lane], now, taken);
    return taken;
  }

  /** Moves the addresses that are due and may be announced from the schedule to `taken`. */
  #take(due: Alarms<Ip>, now: Instant, taken: (readonly [Ip, Schedule])[]): void {
    for (let ip = due.peekDue(now); ip !== undefined; ip = due.peekDue(now)) {
      const schedule = this.#schedules.get(ip);
      if (schedule === undefined || !this.#mayLeave(ip, schedule, now)) break;
      this.#unschedule(ip);
      taken.push([ip, schedule]);
    }
  }

  #schedule(ip: Ip, schedule: Schedule): void {
    this.#unschedule(ip);
    this.#schedules.set(ip, schedule);
    this.#lanes[schedule.lane].set(ip, schedule.at);
  }

  #unschedule(ip: Ip): void {
    const schedule = this.#schedules.get(ip);
    if (schedule === undefined) return;
    this.#schedules.delete(ip);
    this.#lanes[schedule.lane].cancel(ip);
  }
}

/** The second form of repeats follows the first at once, because both leave at the same pace. */
function laneOfSecond({ lane }: Schedule): Lane {
  return lane === 'repeat' || lane === 'spare' ? lane : 'second';
}
