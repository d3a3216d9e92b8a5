import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { FramePace } from '../wire/frame-rate-limit.ts';
import type { ProbeFrame } from './probing.ts';

/**
 * Asks for the addresses that this host holds, one after the other and again and again, whether another machine has taken one:
 * nobody else notices, because a machine that takes an address need not announce it.
 *
 * Each NIC and family has a round of its own. A round takes ROUND_MS. One with too many addresses for that is a long round. It
 * sends half as many frames in a second, and sends them when lbd is awake for something else.
 */

/**
 * Probes leave in steps, several at once: on an idle host, a wake-up costs more than its frames. Unless a round catches up, its steps
 * are at least this far apart. `FramePace` lets no more than one full step leave in a second.
 */
const STEP_MS = 1_055;
/** Leaves a second for delays, so that lbd finds a machine within 10 s. */
const ROUND_MS = 8 * STEP_MS;
/** Of one NIC and family. It leaves room for nine urgent frames below the limit of a switch port. */
const MOST_PER_STEP = 5;
/** Between the steps of a long round. Each may leave up to STEP_MS early. */
const LONG_STEP_MS = 2 * STEP_MS;
/** A round that had to wait longer does not catch up with more than this. */
const BEHIND_MS = 2_000;

type Round = {
  readonly ifIndex: IfIndex;
  /** The next one to ask for comes first. */
  readonly ips: Set<Ip>;
  /** When the next step is due. After a wait for other frames, the round catches up. */
  dueAt: Instant;
  /** Not before this, although it is due. */
  notBefore: Instant;
  /** Frames of the present step that have left. */
  sent: number;
};

type MayAsk = (ip: Ip, ifIndex: IfIndex) => boolean | undefined;

export class HeldRounds {
  readonly #rounds = new Map<string, Round>();
  readonly #pace: FramePace;

  constructor(pace: FramePace) {
    this.#pace = pace;
  }

  /** This host holds `ip` now. It comes last in its round. */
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

  /** This host holds `ip` no longer. */
  leave(ip: Ip): void {
    for (const { ips } of this.#rounds.values()) ips.delete(ip);
  }

  /** How long the longest round takes. */
  get longestMs(): number {
    let longest = ROUND_MS;
    for (const round of this.#rounds.values())
      if (isLong(round)) longest = Math.max(longest, stepsOf(round) * LONG_STEP_MS);
    return longest;
  }

  /** The probes that are due. `mayAsk` tells of an address whether lbd asks for it now; undefined: it is not held there any more. */
  advance(now: Instant, mayAsk: MayAsk): readonly ProbeFrame[] {
    const frames: ProbeFrame[] = [];
    for (const [key, round] of this.#rounds) {
      if (stepFrom(round) > now) continue;
      for (const ip of this.#step(round, now, mayAsk)) frames.push({ ip, ifIndex: round.ifIndex });
      if (round.ips.size === 0) this.#rounds.delete(key);
    }
    return frames;
  }

  /** Takes the addresses of the step that is due, as far as there is room for their frames. */
  #step(round: Round, now: Instant, mayAsk: MayAsk): readonly Ip[] {
    const { ips, ifIndex } = round;
    const asked: Ip[] = [];
    // The loop moves addresses to the end of the set. `take()` keeps it from visiting them twice.
    for (const ip of ips.values().take(ips.size)) {
      if (round.sent >= framesPerStep(round)) break;
      const may = mayAsk(ip, ifIndex);
      if (may === true && !this.#pace.take('round', ifIndex, ip, now)) {
        round.notBefore = this.#pace.readyAt('round', ifIndex, ip);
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

  /** The earliest time at which `advance()` takes a step. It may be before the deadline. */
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
