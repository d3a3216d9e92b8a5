import { Alarms } from '../../lib/alarms.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex } from '../types.ts';
import { type FrameNeed, FramePace } from '../wire/frame-rate-limit.ts';

/**
 * Schedules VIP announcements: gratuitous ARP in two forms, a request and a reply (RFC 5227 3), or an unsolicited neighbour
 * advertisement (RFC 4861 7.2.6). A series repeats them for a few seconds, because frames get lost and some hosts accept only one ARP
 * form. With `announce_interval`, they continue periodically.
 *
 * Announcements that clients are waiting for are sent at once. Others wait for the switch port's ARP rate limit
 * (`frame-rate-limit.ts`). If a large failover exceeds that limit anyway, only `FRAMES_PER_S` applies. All first forms are sent
 * before any second form.
 */
export const ANNOUNCE_AT_MS: Readonly<Record<Family, readonly number[]>> = {
  v4: [0, 100, 500, 1_500, 3_000],
  // MAX_NEIGHBOR_ADVERTISEMENT, RetransTimer apart.
  v6: [0, 1_000, 2_000],
};

const FRAMES_PER_S = { first: 5_000, correction: 2_000, repeat: 1_000 } as const;
const BURST_FRAMES = 256;
/** If `announce_interval` needs more frames per second than this, reminders bypass the port's rate limit and use the rate for repeats. */
const SPARE_FRAMES_PER_S = 4;

/**
 * The priority queue of an announcement.
 *
 *   first        the VIP has moved here, and clients are waiting
 *   correction   clients have just seen another MAC
 *   newVip       the VIP is new, so clients resolve it themselves
 *   second       the second ARP form of the three above
 *   repeat       the rest of a series
 *   reminder     clients most likely have the right MAC already
 */
type Lane = 'first' | 'correction' | 'newVip' | 'second' | 'repeat' | 'reminder';

/** Each lane's class for the port's rate limit. Undefined means urgent: the frame never waits. */
const NEEDS: Readonly<Record<Lane, FrameNeed | undefined>> = {
  first: undefined,
  correction: undefined,
  newVip: 'newVip',
  second: 'newVip',
  repeat: 'repeat',
  reminder: 'reminder',
};

type Schedule = {
  readonly ifIndex: IfIndex;
  /** The next announcement's index in `ANNOUNCE_AT_MS`; undefined for a periodic one (`announce_interval`). */
  readonly next: number | undefined;
  readonly at: Instant;
  readonly lane: Lane;
  /** The token bucket that applies when the frame bypasses the port's rate limit. */
  readonly rate: keyof typeof FRAMES_PER_S;
  /** IPv4 only: true if the ARP request was sent, and the ARP reply is due. */
  readonly isSecondForm: boolean;
};

/** The frames to send for one VIP. `both` means two ARP frames, or one neighbour advertisement. */
export type Announcement = {
  readonly ifIndex: IfIndex;
  readonly ip: Ip;
  readonly form: 'first' | 'second' | 'both';
};

export function frameCount({ ip, form }: Pick<Announcement, 'ip' | 'form'>): number {
  return familyOf(ip) === 'v4' && form === 'both' ? FORMS.length : 1;
}

/** Ordered by priority, most urgent first. */
const LANES = ['first', 'correction', 'newVip', 'second', 'repeat', 'reminder'] as const;
/** Gratuitous ARP is sent in two forms: first a request, then a reply. */
const FORMS = ['first', 'second'] as const;
/** If the NIC fails to send a frame, lbd announces the VIP again after this delay, unless a series is in progress. */
const UNSENT_RETRY_MS = 1_000;

export class Announcing {
  readonly #schedules = new Map<Ip, Schedule>();
  /** When each VIP's next announcement is due, by priority. */
  readonly #lanes: Readonly<Record<Lane, Alarms<Ip>>> = {
    first: new Alarms(),
    correction: new Alarms(),
    newVip: new Alarms(),
    second: new Alarms(),
    repeat: new Alarms(),
    reminder: new Alarms(),
  };
  /** One token bucket per rate, so that one kind of announcement cannot delay another. */
  readonly #budgets = {
    first: new TokenBucket(FRAMES_PER_S.first, BURST_FRAMES),
    correction: new TokenBucket(FRAMES_PER_S.correction, BURST_FRAMES),
    repeat: new TokenBucket(FRAMES_PER_S.repeat, BURST_FRAMES),
  };
  readonly #pace: FramePace;
  #advancedAt = instant(0);
  /** How often each VIP has been announced since it was acquired. */
  readonly #sent = new Map<Ip, number>();
  /** How many of each VIP's announcement frames the NIC failed to send. */
  readonly #unsent = new Map<Ip, number>();
  /** `announce_interval`; 0 disables periodic announcements. */
  #intervalMs = 0;

  constructor(pace = new FramePace()) {
    this.#pace = pace;
  }

  /** Starts an urgent series of announcements for `ip`. */
  start(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#schedule(ip, { ifIndex, next: 0, at: now, lane: 'first', rate: 'first', isSecondForm: false });
  }

  /** Starts a series of announcements for a VIP with no recent owner. It is not urgent, because no client has a stale MAC. */
  startFresh(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    this.#schedule(ip, { ifIndex, next: 0, at, lane: 'newVip', rate: 'first', isSecondForm: false });
  }

  /** Announces `ip` once, at `at`, unless a series is in progress. */
  once(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    this.#once(ip, ifIndex, at, 'correction');
  }

  /** Announces `ip` once at low priority, for clients that missed an earlier frame. */
  remind(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#once(ip, ifIndex, now, 'reminder');
  }

  #once(ip: Ip, ifIndex: IfIndex, at: Instant, lane: 'correction' | 'reminder'): void {
    if (this.#isSeries(ip)) return;
    const next = ANNOUNCE_AT_MS[familyOf(ip)].length - 1;
    const rate = lane === 'reminder' ? 'repeat' : lane;
    this.#schedule(ip, { ifIndex, next, at, lane, rate, isSecondForm: false });
  }

  /** Restarts the series of announcements for `ip`, because clients have seen another MAC. */
  again(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    if (this.#schedules.get(ip)?.lane === 'first') return;
    const lane = 'correction';
    this.#schedule(ip, { ifIndex, next: 0, at: now, lane, rate: lane, isSecondForm: false });
  }

  /** Cancels the remaining announcements of a series, unless the first one is still unsent. */
  quiet(ip: Ip): void {
    const schedule = this.#schedules.get(ip);
    if (schedule === undefined || !this.#isSeries(ip)) return;
    if (schedule.lane === 'first' || schedule.lane === 'newVip') return;
    this.#unschedule(ip);
    this.#later(ip, schedule, schedule.at);
  }

  stop(ip: Ip): void {
    this.#unschedule(ip);
    this.#sent.delete(ip);
    this.#unsent.delete(ip);
  }

  /** Sets the interval for periodic announcements of the `held` VIPs; 0 disables them. */
  every(intervalMs: number, held: Iterable<readonly [Ip, IfIndex]>, now: Instant): void {
    if (intervalMs === this.#intervalMs) return;
    this.#intervalMs = intervalMs;
    for (const [ip, ifIndex] of held) {
      if (this.#isSeries(ip)) continue;
      this.#unschedule(ip);
      this.#later(ip, { ifIndex }, now);
    }
  }

  /** How often `ip` has been announced since it was acquired, counting only frames that were sent. */
  count(ip: Ip): number {
    return this.#sent.get(ip) ?? 0;
  }

  unsentCount(ip: Ip): number {
    return this.#unsent.get(ip) ?? 0;
  }

  /** Corrects the count when the caller did not send an announcement that `advance()` returned. */
  notMade({ ip, form }: Pick<Announcement, 'ip' | 'form'>): void {
    if (form !== 'second') this.#sent.set(ip, Math.max(0, this.count(ip) - 1));
  }

  /** Handles a frame that the NIC failed to send: announces `ip` once more, unless a series is in progress. */
  unsent(ip: Ip, ifIndex: IfIndex, form: 'first' | 'second', now: Instant): void {
    this.notMade({ ip, form });
    this.#unsent.set(ip, this.unsentCount(ip) + 1);
    this.once(ip, ifIndex, after(now, UNSENT_RETRY_MS));
  }

  /** Returns the announcements that are due and within the rate limits, most urgent first. */
  advance(now: Instant): readonly Announcement[] {
    this.#advancedAt = now;
    const announcements = new Map<Ip, Announcement>();
    const finished: (readonly [Ip, Schedule])[] = [];
    // Two passes, because the first pass schedules the second ARP forms.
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
    // Schedule follow-ups last, so that a late call sends one announcement per VIP instead of all the missed ones.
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

  /** When the rate limits allow the lane's next announcement. */
  #readyAt(lane: Lane): Instant {
    const ip = this.#lanes[lane].peekDue(NEVER);
    const schedule = ip === undefined ? undefined : this.#schedules.get(ip);
    if (ip === undefined || schedule === undefined) return NEVER;
    const need = this.#needOf(ip, schedule, this.#advancedAt);
    if (need === undefined) return this.#budgets[schedule.rate].readyAt(1);
    return this.#pace.readyAt(need, schedule.ifIndex, ip);
  }

  /** Takes one frame from the port's rate limit, or from the token bucket if the frame bypasses that limit. Returns whether to send. */
  #mayLeave(ip: Ip, schedule: Schedule, now: Instant): boolean {
    const need = this.#needOf(ip, schedule, now);
    if (need !== undefined) return this.#pace.take(need, schedule.ifIndex, ip, now);
    if (this.#budgets[schedule.rate].take(1, now) === 0) return false;
    this.#pace.sent(schedule.ifIndex, ip, now);
    return true;
  }

  /** The frame's class for the port's rate limit, or undefined if it bypasses the limit. */
  #needOf(ip: Ip, { lane, ifIndex }: Schedule, now: Instant): FrameNeed | undefined {
    if (lane === 'reminder' && this.#intervalMs > 0) {
      const neededPerS = (FORMS.length * this.#lanes.reminder.size * 1_000) / this.#intervalMs;
      if (neededPerS > SPARE_FRAMES_PER_S) return undefined;
    }
    return this.#pace.isOpen(ifIndex, ip, now) ? undefined : NEEDS[lane];
  }

  #isSeries(ip: Ip): boolean {
    const schedule = this.#schedules.get(ip);
    return schedule?.next !== undefined;
  }

  /** Schedules the next announcement of the series, or the next periodic one. */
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
    const lane = 'reminder';
    this.#schedule(ip, { ifIndex, next: undefined, at, lane, rate: 'repeat', isSecondForm: false });
  }

  #takeAll(now: Instant): readonly (readonly [Ip, Schedule])[] {
    const taken: (readonly [Ip, Schedule])[] = [];
    for (const lane of LANES) this.#take(this.#lanes[lane], now, taken);
    return taken;
  }

  /** Moves the announcements that are due and within the rate limits from the schedule to `taken`. */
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

/** The lane of the second ARP form. Repeats and reminders keep their lane, so that both forms are sent together. */
function laneOfSecond({ lane }: Schedule): Lane {
  return lane === 'repeat' || lane === 'reminder' ? lane : 'second';
}
