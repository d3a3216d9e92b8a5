/**
 * Converts timestamps for state files. An `Instant` is valid for only one boot, so files store wall-clock time. But the wall clock
 * can jump: a host without an RTC battery starts in 1970, or at its last shutdown, until NTP sets the time. So a file also stores the
 * offset between the two clocks. An uncertain timestamp is read as `now`, because expiring late is safer than expiring early.
 *
 *   from the same boot   exactly, whatever the wall clock did since
 *   from another boot    by the wall clock, or as `now` if it was written before the clock was set
 *   in the future        as `now`
 */

import { after, earliest, type Instant, instant } from '../../lib/time.ts';
import { bootId } from '../boot-id.ts';

/** 2023-01-01. An earlier timestamp means that the wall clock had not been set. */
const MIN_VALID_WALL_MS = 1_672_531_200_000;
/** The wall clock counts as having jumped if it moves more than this against CLOCK_BOOTTIME. Less is normal drift correction. */
const MAX_DRIFT_MS = 10_000;

/** The field `clock` of a state file. `boot` is the boot ID, and `zeroAt` the wall-clock time in ms at which CLOCK_BOOTTIME was 0. */
export type StoredClock = { readonly boot: string; readonly zeroAt: number };

export type StoredTimesOptions = {
  readonly wallClock?: () => number;
  readonly boot?: string;
};

export class StoredTimes {
  readonly #wallClock: () => number;
  readonly #bootId: string;
  /** The wall-clock time in ms at which this host booted, as last written to the file; undefined before the first write. */
  #zeroAt: number | undefined;

  constructor({ wallClock = Date.now, boot = bootId() }: StoredTimesOptions = {}) {
    this.#wallClock = wallClock;
    this.#bootId = boot;
  }

  /** Prepares one write of a state file: returns its `clock` field, and a function that converts an `Instant` to wall-clock time. */
  writer(now: Instant): { readonly clock: StoredClock; readonly toWallClockMs: (at: Instant) => number } {
    const zeroAt = Math.round(this.#wallClock() - now);
    this.#zeroAt = zeroAt;
    return { clock: { boot: this.#bootId, zeroAt }, toWallClockMs: (at) => Math.round(at + zeroAt) };
  }

  /** Returns a function that converts a state file's wall-clock times to `Instant`s. `clock` is the file's field, which may be absent. */
  reader(clock: unknown, now: Instant): (wallMs: number) => Instant {
    const { boot, zeroAt } = (clock ?? {}) as Readonly<Record<string, unknown>>;
    if (boot === this.#bootId && boot !== '' && typeof zeroAt === 'number')
      return (wallMs) => earliest(instant(wallMs - zeroAt), now);
    const wallNow = this.#wallClock();
    return (wallMs) => (wallMs < MIN_VALID_WALL_MS ? now : earliest(after(now, wallMs - wallNow), now));
  }

  /** Whether the wall clock has jumped since the last write. If so, rewrite the file, because the next boot needs correct timestamps. */
  hasClockJumped(now: Instant): boolean {
    return this.#zeroAt !== undefined && Math.abs(this.#wallClock() - now - this.#zeroAt) > MAX_DRIFT_MS;
  }
}
