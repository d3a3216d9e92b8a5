/**
 * Schedules VIP announcements: gratuitous ARP in two forms, a request and a reply (RFC 5227 3), or an unsolicited neighbour
 * advertisement (RFC 4861 7.2.6). A series repeats them for a few seconds, because frames get lost and some hosts accept only one ARP
 * form. With `announce_interval`, they continue periodically.
 *
 * Announcements that clients are waiting for are sent at once. Others wait for the switch port's ARP rate limit
 * (`frame-rate-limit.ts`). If a large failover exceeds that limit anyway, only `FRAMES_PER_S` applies. All ARP requests are sent before
 * any ARP reply. A slow round follows the series (`slow-round.ts`).
 *
 * lbd also announces after a hand-over has ended, for clients that resolved the VIP while both hosts answered, and once for each VIP
 * that it adopts at its start, because the NIC may have a new MAC.
 */

import { Alarms } from '../../lib/alarms.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex } from '../types.ts';
import { type FrameClass, FrameRateLimiter } from '../wire/frame-rate-limit.ts';
import { NO_CLUSTER, SlowRound } from './slow-round.ts';

/** When each announcement of a VIP is sent, in ms after the first one. */
export const ANNOUNCE_AT_MS: Readonly<Record<Family, readonly number[]>> = {
  v4: [0, 100, 500, 1_500, 3_000],
  // Three advertisements, one second apart (MAX_NEIGHBOR_ADVERTISEMENT and RetransTimer in RFC 4861).
  v6: [0, 1_000, 2_000],
};

const FRAMES_PER_S = { first: 5_000, correction: 2_000, repeat: 1_000 } as const;
const BURST_FRAMES = 256;
/** If periodic announcements need more frames per second than this, they bypass the switch port's ARP rate limit. */
const MAX_PERIODIC_FRAMES_PER_S = 4;
/** Even if all VIPs of such a small cluster move at once, their last announcement has only 14 frames. */
const MAX_VIPS_WITHOUT_SLOW_ROUND = 7;

/**
 * The priority class of an announcement. Each class has its own queue.
 *
 *   first        the first announcement of a VIP that has moved here, so clients are waiting
 *   correction   clients have just seen another MAC for the VIP
 *   newVip       the VIP is new, so clients resolve it themselves
 *   second       the gratuitous ARP reply that follows the request of one of the three classes above
 *   repeat       the later announcements of a series
 *   reminder     clients most likely have the right MAC already
 */
type Priority = 'first' | 'correction' | 'newVip' | 'second' | 'repeat' | 'reminder';

/** The class of each announcement priority in lbd's per-NIC limit on ARP frames. Undefined means that the frame never waits. */
const FRAME_CLASSES: Readonly<Record<Priority, FrameClass | undefined>> = {
  first: undefined,
  correction: undefined,
  newVip: 'newVip',
  second: 'newVip',
  repeat: 'repeat',
  reminder: 'reminder',
};

type NextAnnouncement = {
  readonly ifIndex: IfIndex;
  /** The next announcement's index in `ANNOUNCE_AT_MS`; undefined for a periodic one (`announce_interval`). */
  readonly nextIndex: number | undefined;
  readonly at: Instant;
  readonly priority: Priority;
  /** Selects the token bucket for this announcement. The bucket applies only to frames that bypass the per-NIC limit on ARP frames. */
  readonly rate: keyof typeof FRAMES_PER_S;
  /** IPv4 only: true if the ARP request was sent, and the ARP reply is due. */
  readonly isArpReplyDue: boolean;
  /** Set for a series that replaces another MAC in clients' caches. */
  readonly replacesMac?: true;
};

/** A VIP to announce. `form` selects the gratuitous ARP request (`first`), the reply (`second`), or `both`. IPv6 always uses `both`. */
export type Announcement = {
  readonly ifIndex: IfIndex;
  readonly ip: Ip;
  readonly form: 'first' | 'second' | 'both';
};

export function frameCount({ ip, form }: Pick<Announcement, 'ip' | 'form'>): number {
  return familyOf(ip) === 'v4' && form === 'both' ? ARP_FORMS.length : 1;
}

/** The priority classes of announcements, most urgent first. */
const PRIORITIES = ['first', 'correction', 'newVip', 'second', 'repeat', 'reminder'] as const;
/** The two forms of gratuitous ARP, in sending order: `first` is a request, and `second` is a reply. */
const ARP_FORMS = ['first', 'second'] as const;
/** The delay before lbd repeats an announcement that the NIC failed to send. */
const UNSENT_RETRY_MS = 1_000;

export class AnnouncementScheduler {
  readonly #nextByVip = new Map<Ip, NextAnnouncement>();
  /** When each VIP's next announcement is due, by priority. */
  readonly #dueByPriority: Readonly<Record<Priority, Alarms<Ip>>> = {
    first: new Alarms(),
    correction: new Alarms(),
    newVip: new Alarms(),
    second: new Alarms(),
    repeat: new Alarms(),
    reminder: new Alarms(),
  };
  /** Rate limits for urgent, corrective and repeated announcements. They are separate, so that one kind cannot delay another. */
  readonly #tokenBuckets = {
    first: new TokenBucket(FRAMES_PER_S.first, BURST_FRAMES),
    correction: new TokenBucket(FRAMES_PER_S.correction, BURST_FRAMES),
    repeat: new TokenBucket(FRAMES_PER_S.repeat, BURST_FRAMES),
  };
  readonly #rateLimiter: FrameRateLimiter;
  readonly #clusterVipCount: () => number;
  /** Apart from `#nextByVip`, so that a VIP that waits here can still be defended, and announced periodically. */
  readonly #slowRounds: Readonly<Record<Family, SlowRound>>;
  #lastAdvanceAt = instant(0);
  /** How often each VIP has been announced since it was acquired. */
  readonly #sentCounts = new Map<Ip, number>();
  readonly #unsentCounts = new Map<Ip, number>();
  /** `announce_interval`; 0 disables periodic announcements. */
  #periodMs = 0;

  constructor(rateLimiter = new FrameRateLimiter(), cluster = NO_CLUSTER) {
    this.#slowRounds = { v4: new SlowRound(rateLimiter, cluster), v6: new SlowRound(rateLimiter, cluster) };
    this.#clusterVipCount = cluster.vipCount;
    this.#rateLimiter = rateLimiter;
  }

  /** Starts an urgent series of announcements for `ip`. */
  start(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#schedule(ip, {
      ifIndex,
      nextIndex: 0,
      at: now,
      priority: 'first',
      rate: 'first',
      isArpReplyDue: false,
      replacesMac: true,
    });
  }

  /** Starts announcing a VIP that had no recent owner. This is not urgent, because no client has a stale MAC for it. */
  startForNewVip(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    this.#schedule(ip, {
      ifIndex,
      nextIndex: 0,
      at,
      priority: 'newVip',
      rate: 'first',
      isArpReplyDue: false,
    });
  }

  /** Announces `ip` once, at `at`, unless a series of announcements is already in progress for it. */
  announceOnce(ip: Ip, ifIndex: IfIndex, at: Instant): void {
    this.#scheduleOnce(ip, ifIndex, at, 'correction');
  }

  /** Announces `ip` once at low priority, for clients that missed an earlier frame. */
  announceAtLowPriority(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    this.#scheduleOnce(ip, ifIndex, now, 'reminder');
  }

  #scheduleOnce(ip: Ip, ifIndex: IfIndex, at: Instant, priority: 'correction' | 'reminder'): void {
    if (this.#isInSeries(ip)) return;
    const nextIndex = ANNOUNCE_AT_MS[familyOf(ip)].length - 1;
    const rate = priority === 'reminder' ? 'repeat' : priority;
    this.#schedule(ip, { ifIndex, nextIndex, at, priority, rate, isArpReplyDue: false });
  }

  /** Restarts the series of announcements for `ip`, because clients have seen another MAC for it. */
  restart(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    if (this.#nextByVip.get(ip)?.priority === 'first') return;
    const priority = 'correction';
    this.#schedule(ip, {
      ifIndex,
      nextIndex: 0,
      at: now,
      priority,
      rate: priority,
      isArpReplyDue: false,
      replacesMac: true,
    });
  }

  /** Cancels the remaining repeats of a VIP's announcement. A VIP that has not been announced yet keeps its schedule. */
  cancelSeries(ip: Ip): void {
    this.#slowRounds[familyOf(ip)].delete(ip);
    const schedule = this.#nextByVip.get(ip);
    if (schedule === undefined || !this.#isInSeries(ip)) return;
    if (schedule.priority === 'first' || schedule.priority === 'newVip') return;
    this.#unschedule(ip);
    this.#schedulePeriodic(ip, schedule, schedule.at);
  }

  stop(ip: Ip): void {
    this.#slowRounds[familyOf(ip)].delete(ip);
    this.#unschedule(ip);
    this.#sentCounts.delete(ip);
    this.#unsentCounts.delete(ip);
  }

  /** Sets the interval for periodic announcements of the `held` VIPs; 0 disables them. */
  setPeriod(intervalMs: number, held: Iterable<readonly [Ip, IfIndex]>, now: Instant): void {
    if (intervalMs === this.#periodMs) return;
    this.#periodMs = intervalMs;
    for (const [ip, ifIndex] of held) {
      if (this.#isInSeries(ip)) continue;
      this.#unschedule(ip);
      this.#schedulePeriodic(ip, { ifIndex }, now);
    }
  }

  /** How often `ip` has been announced since it was acquired, counting only frames that were sent. */
  count(ip: Ip): number {
    return this.#sentCounts.get(ip) ?? 0;
  }

  unsentCount(ip: Ip): number {
    return this.#unsentCounts.get(ip) ?? 0;
  }

  /** Decrements a VIP's announcement count, because the caller did not send an announcement that `advance()` returned. */
  onSkipped({ ip, form }: Pick<Announcement, 'ip' | 'form'>): void {
    if (form !== 'second') this.#sentCounts.set(ip, Math.max(0, this.count(ip) - 1));
  }

  /** Handles an announcement frame that the NIC failed to send. Schedules one more announcement of `ip` if none is pending. */
  onUnsent(ip: Ip, ifIndex: IfIndex, form: 'first' | 'second', now: Instant): void {
    this.onSkipped({ ip, form });
    this.#unsentCounts.set(ip, this.unsentCount(ip) + 1);
    this.announceOnce(ip, ifIndex, after(now, UNSENT_RETRY_MS));
  }

  /** Returns the announcements that are due and within the rate limits, most urgent first. */
  advance(now: Instant): readonly Announcement[] {
    this.#lastAdvanceAt = now;
    const announcements = new Map<Ip, Announcement>();
    const finished: (readonly [Ip, NextAnnouncement])[] = [];
    // Two passes, because sending a gratuitous ARP request in the first pass schedules the gratuitous ARP reply.
    for (const _ of ARP_FORMS) {
      for (const [ip, schedule] of this.#takeAllDue(now)) {
        const { ifIndex, isArpReplyDue } = schedule;
        this.#updateSlowRound(ip, schedule, now);
        const needsArpReply = familyOf(ip) === 'v4' && !isArpReplyDue;
        if (!isArpReplyDue) this.#sentCounts.set(ip, this.count(ip) + 1);
        const isComplete = !needsArpReply && (!isArpReplyDue || announcements.has(ip));
        const form = isComplete ? 'both' : isArpReplyDue ? 'second' : 'first';
        announcements.set(ip, { ifIndex, ip, form });
        if (needsArpReply)
          this.#schedule(ip, { ...schedule, priority: priorityOfArpReply(schedule), isArpReplyDue: true });
        else finished.push([ip, schedule]);
      }
    }
    // Schedule each VIP's next announcement only after the loop. A late call then sends one announcement per VIP, not all missed ones.
    for (const [ip, schedule] of finished) this.#scheduleNext(ip, schedule, now);
    const slow = Object.values(this.#slowRounds).flatMap((round) => round.take(now) ?? []);
    for (const { ip, form } of slow) if (form !== 'second') this.#sentCounts.set(ip, this.count(ip) + 1);
    return [...announcements.values(), ...slow];
  }

  /** Called for each frame. Even a series within the NIC's limit can be part of a burst, together with those of other new owners. */
  #updateSlowRound(ip: Ip, { ifIndex, nextIndex, replacesMac }: NextAnnouncement, now: Instant): void {
    if (nextIndex === undefined) return;
    const family = familyOf(ip);
    const round = this.#slowRounds[family];
    round.delete(ip);
    if (Math.max(this.#sentCounts.size, this.#clusterVipCount()) <= MAX_VIPS_WITHOUT_SLOW_ROUND) return;
    const hasExceededLimit = this.#rateLimiter.isSuspended(ifIndex, ip, now);
    if (!hasExceededLimit && !replacesMac) return;
    round.onBurst(now);
    if (nextIndex === ANNOUNCE_AT_MS[family].length - 1) round.add(ip, { ifIndex, hasExceededLimit });
  }

  deadline(): Instant {
    let earliestAt = earliest(this.#slowRounds.v4.deadline(), this.#slowRounds.v6.deadline());
    for (const priority of PRIORITIES) {
      const due = this.#dueByPriority[priority].first();
      if (due < earliestAt) earliestAt = earliest(earliestAt, latest(due, this.#readyAt(priority)));
    }
    return earliestAt;
  }

  /** When the rate limits allow the next announcement of this priority class. */
  #readyAt(priority: Priority): Instant {
    const ip = this.#dueByPriority[priority].peekDue(NEVER);
    const schedule = ip === undefined ? undefined : this.#nextByVip.get(ip);
    if (ip === undefined || schedule === undefined) return NEVER;
    const frameClass = this.#frameClassOf(ip, schedule, this.#lastAdvanceAt);
    if (frameClass === undefined) return this.#tokenBuckets[schedule.rate].readyAt(1);
    return this.#rateLimiter.readyAt(frameClass, schedule.ifIndex, ip);
  }

  /** Returns whether an announcement frame may be sent now, and if so counts it against the rate limits. */
  #admitFrame(ip: Ip, schedule: NextAnnouncement, now: Instant): boolean {
    const frameClass = this.#frameClassOf(ip, schedule, now);
    if (frameClass !== undefined) return this.#rateLimiter.take(frameClass, schedule.ifIndex, ip, now);
    if (this.#tokenBuckets[schedule.rate].take(1, now) === 0) return false;
    this.#rateLimiter.recordUrgent(schedule.ifIndex, ip, now);
    return true;
  }

  /** The announcement's class in lbd's per-NIC limit on ARP frames; undefined if it bypasses that limit. */
  #frameClassOf(ip: Ip, { priority, ifIndex }: NextAnnouncement, now: Instant): FrameClass | undefined {
    if (priority === 'reminder' && this.#periodMs > 0) {
      const neededPerS = (ARP_FORMS.length * this.#dueByPriority.reminder.size * 1_000) / this.#periodMs;
      if (neededPerS > MAX_PERIODIC_FRAMES_PER_S) return undefined;
    }
    return this.#rateLimiter.isSuspended(ifIndex, ip, now) ? undefined : FRAME_CLASSES[priority];
  }

  #isInSeries(ip: Ip): boolean {
    const schedule = this.#nextByVip.get(ip);
    return schedule?.nextIndex !== undefined;
  }

  /** Schedules the VIP's next announcement: the next of its series, or a periodic one once the series has ended. */
  #scheduleNext(ip: Ip, schedule: NextAnnouncement, now: Instant): void {
    const series = ANNOUNCE_AT_MS[familyOf(ip)];
    const nextIndex = (schedule.nextIndex ?? series.length) + 1;
    const [doneMs, nextMs] = series.slice(nextIndex - 1);
    if (doneMs === undefined || nextMs === undefined) return this.#schedulePeriodic(ip, schedule, now);
    const at = after(now, nextMs - doneMs);
    this.#schedule(ip, {
      ...schedule,
      nextIndex,
      at,
      priority: 'repeat',
      rate: 'repeat',
      isArpReplyDue: false,
    });
  }

  #schedulePeriodic(ip: Ip, { ifIndex }: Pick<NextAnnouncement, 'ifIndex'>, now: Instant): void {
    if (this.#periodMs === 0) return;
    const at = after(now, this.#periodMs);
    const priority = 'reminder';
    this.#schedule(ip, { ifIndex, nextIndex: undefined, at, priority, rate: 'repeat', isArpReplyDue: false });
  }

  #takeAllDue(now: Instant): readonly (readonly [Ip, NextAnnouncement])[] {
    const taken: (readonly [Ip, NextAnnouncement])[] = [];
    for (const priority of PRIORITIES) this.#takeDue(this.#dueByPriority[priority], now, taken);
    return taken;
  }

  /** Moves the announcements that are due and within the rate limits from the schedule to `taken`. */
  #takeDue(due: Alarms<Ip>, now: Instant, taken: (readonly [Ip, NextAnnouncement])[]): void {
    for (let ip = due.peekDue(now); ip !== undefined; ip = due.peekDue(now)) {
      const schedule = this.#nextByVip.get(ip);
      if (schedule === undefined || !this.#admitFrame(ip, schedule, now)) break;
      this.#unschedule(ip);
      taken.push([ip, schedule]);
    }
  }

  #schedule(ip: Ip, schedule: NextAnnouncement): void {
    this.#unschedule(ip);
    this.#nextByVip.set(ip, schedule);
    this.#dueByPriority[schedule.priority].set(ip, schedule.at);
  }

  #unschedule(ip: Ip): void {
    const schedule = this.#nextByVip.get(ip);
    if (schedule === undefined) return;
    this.#nextByVip.delete(ip);
    this.#dueByPriority[schedule.priority].cancel(ip);
  }
}

/** The priority of the gratuitous ARP reply that follows a request. A repeated or periodic announcement uses one priority for both. */
function priorityOfArpReply({ priority }: NextAnnouncement): Priority {
  return priority === 'repeat' || priority === 'reminder' ? priority : 'second';
}
