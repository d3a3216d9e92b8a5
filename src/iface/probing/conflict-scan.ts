import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { FramePace } from '../wire/frame-rate-limit.ts';
import type { ProbeFrame } from './probing.ts';

/**
 * Probes each held VIP periodically, to detect a machine that has started to use the address without announcing it.
 *
 * Each NIC and address family has its own scan, which takes `SCAN_PERIOD_MS`. A scan with too many VIPs for that period is "long": it
 * sends half as many frames per second, preferably when lbd is already awake for other work.
 */

/**
 * The minimum time between bursts of probes, unless a scan is catching up. Probes are batched because a wake-up costs an idle host
 * more than the frames do. `FrameRateLimiter` allows at most one full burst per second.
 */
const STEP_MS = 1_055;
/** Leaves one second for delays, so that a conflict is detected within 10 s. */
const ROUND_MS = 8 * STEP_MS;
/** Per NIC and address family. Leaves room for nine urgent frames under a switch port's ARP rate limit. */
const MOST_PER_STEP = 5;
/** The time between bursts in a long scan. A burst may be sent up to `STEP_MS` early. */
const LONG_STEP_MS = 2 * STEP_MS;
/** A delayed scan catches up by at most this much. */
const BEHIND_MS = 2_000;

type Round = {
  readonly ifIndex: IfIndex;
  /** The VIPs to scan, starting with the next one to probe. */
  readonly ips: Set<Ip>;
  /** When the next burst is due. May be in the past if the rate limit delayed the scan. */
  dueAt: Instant;
  /** The earliest time for the next burst, even if it is overdue. */
  notBefore: Instant;
  /** The number of probes already sent in the current burst. */
  sent: number;
};

type MayAsk = (ip: Ip, ifIndex: IfIndex) => boolean | undefined;

export class HeldRounds {
  readonly #rounds = new Map<string, Round>();
  readonly #pace: FramePace;

  constructor(pace: FramePace) {
    this.#pace = pace;
  }

  /** Adds a newly held VIP to the end of its NIC's scan. */
  join(ip: Ip, ifIndex: IfIndex, now: Instant): void {
    const key = keyOf(ip, ifIndex);
    const firstAt = after(now, ROUND_MS);
    const round = this.#rounds.get(key) ?? {
      ifIndex,
      ips: new Set(),
      dueAt: firstAt,
      notBefore: now,
      sent: 0,
    };
    this.#rounds.set(key, round);
    round.ips.delete(ip);
    round.ips.add(ip);
    round.dueAt = earliest(round.dueAt, after(now, pauseMs(round)));
  }

  leave(ip: Ip): void {
    for (const { ips } of this.#rounds.values()) ips.delete(ip);
  }

  /** The time that the slowest scan takes to probe each of its VIPs once. */
  get longestMs(): number {
    let longest = ROUND_MS;
    for (const round of this.#rounds.values())
      if (isLong(round)) longest = Math.max(longest, stepsOf(round) * LONG_STEP_MS);
    return longest;
  }

  /** Returns the probes that are due. `mayProbe` returns false to skip a VIP, or undefined if it is no longer held on that NIC. */
  advance(now: Instant, mayAsk: MayAsk): readonly ProbeFrame[] {
    const frames: ProbeFrame[] = [];
    for (const [key, round] of this.#rounds) {
      if (stepFrom(round) > now) continue;
      for (const ip of this.#step(round, now, mayAsk)) frames.push({ ip, ifIndex: round.ifIndex });
      if (round.ips.size === 0) this.#rounds.delete(key);
    }
    return frames;
  }

  /** Returns the VIPs to probe in the current burst, as many as the rate limit allows. */
  #step(round: Round, now: Instant, mayAsk: MayAsk): readonly Ip[] {
    const { ips, ifIndex } = round;
    const asked: Ip[] = [];
    // The loop moves addresses to the end of the set. `take()` keeps it from visiting them twice.
    for (const ip of ips.values().take(ips.size)) {
      if (round.sent >= framesPerStep(round)) break;
      const may = mayAsk(ip, ifIndex);
      if (may === true && !this.#pace.take('scan', ifIndex, ip, now)) {
        round.notBefore = this.#pace.readyAt('scan', ifIndex, ip);
        return asked;
      }
      ips.delete(ip);
      if (may !== undefined) ips.add(ip);
      if (may !== true) continue;
      asked.push(ip);
      round.sent += 1;
    }
    round.sent = 0;
    round.dueAt = after(latest(round.dueAt, after(now, -BEHIND_MS)), pauseMs(round));
    round.notBefore = after(now, STEP_MS / 2);
    return asked;
  }

  deadline(): Instant {
    let first: Instant = NEVER;
    for (const { dueAt, notBefore } of this.#rounds.values())
      first = earliest(first, latest(dueAt, notBefore));
    return first;
  }

  /** The earliest time at which `advance()` can send probes. It may be before `deadline()`. */
  get readyAt(): Instant {
    let first: Instant = NEVER;
    for (const round of this.#rounds.values()) first = earliest(first, stepFrom(round));
    return first;
  }
}

function isLong({ ips }: Round): boolean {
  return ips.size * STEP_MS > MOST_PER_STEP * ROUND_MS;
}

function stepFrom(round: Round): Instant {
  return latest(after(round.dueAt, isLong(round) ? -STEP_MS : 0), round.notBefore);
}

function framesPerStep({ ips }: Round): number {
  return Math.min(MOST_PER_STEP, Math.max(1, Math.ceil((ips.size * STEP_MS) / ROUND_MS)));
}

function stepsOf(round: Round): number {
  return Math.max(1, Math.ceil(round.ips.size / framesPerStep(round)));
}

function pauseMs(round: Round): number {
  return isLong(round) ? LONG_STEP_MS : ROUND_MS / stepsOf(round);
}

function keyOf(ip: Ip, ifIndex: IfIndex): string {
  return `${ifIndex} ${familyOf(ip)}`;
}
