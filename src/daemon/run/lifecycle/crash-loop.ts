import { rmSync } from 'node:fs';
import { type Environment, remember, remembered, runtimeFile } from '../../../sys/files/runtime-file.ts';
import { pause } from './restart-backoff.ts';

/**
 * Delays an lbd that crashes again and again, by a bug, a signal or a lack of memory. Without the delay, systemd would start
 * it twenty times a second.
 *
 * lbd notes each start, and removes the notes when it ends in order. So notes that exist at a start come from crashes. The
 * first restarts are immediate, so that no address is missed. From the fifth start within a minute, lbd waits before it
 * starts: 1 s, then twice as long each time, at most 10 s and never more than a third of the addresses' lifetime. So even an
 * lbd that works only for a moment renews them. A change of the configuration or a stop ends the wait.
 */

const WITHIN_MS = 60_000;
const STARTS_AT_ONCE = 4;
const FIRST_PAUSE_MS = 1_000;
const LONGEST_PAUSE_MS = 10_000;
/** More notes would not change the pause. */
const NOTES_MAX = 10;

export type CrashLoopOptions = {
  /** Files and directories whose change ends the pause. */
  readonly watched: readonly string[];
  /** The lifetime of local addresses; 0 when they are permanent. */
  readonly lifetimeMs: number;
  /** The time now, by a clock that continues from one process to the next. */
  readonly nowMs: number;
  /** Called before the pause. */
  readonly onPause: (crashes: number, pauseMs: number) => void;
};

/**
 * Notes this start, and waits if earlier ones crashed. Resolves with `stopped` when SIGTERM came during the wait, else with
 * `start`; never rejects.
 */
export async function beforeStart(
  options: CrashLoopOptions,
  environment: Environment,
): Promise<'start' | 'stopped'> {
  const file = notesFile(environment);
  if (file === undefined) return 'start';
  const { nowMs, lifetimeMs, watched } = options;
  const crashed = notesOf(remembered(file)).filter((atMs) => atMs <= nowMs && nowMs - atMs < WITHIN_MS);
  const pauseMs = pauseBefore(crashed.length, lifetimeMs);
  // A failed write does not matter: after a kill, lbd must not wait because a disk is full.
  remember(file, [...crashed, nowMs].slice(-NOTES_MAX));
  if (pauseMs === 0) return 'start';
  options.onPause(crashed.length, pauseMs);
  const status = `crashed ${crashed.length} times within a minute; starting in ${pauseMs / 1_000} s, or when the configuration changes`;
  if ((await pause({ pauseMs, status, watched }, environment)) === 'over') return 'start';
  endedInOrder(environment);
  return 'stopped';
}

/** lbd ends on request, or for a reason that it can name: forget earlier crashes. */
export function endedInOrder(environment: Environment): void {
  const file = notesFile(environment);
  if (file === undefined) return;
  try {
    rmSync(file, { force: true });
  } catch {
    // The notes that stay may cause a pause later.
  }
}

/** How long to wait before a start after this many crashes within a minute, in ms. */
export function pauseBefore(crashes: number, lifetimeMs: number): number {
  if (crashes < STARTS_AT_ONCE) return 0;
  const longestMs = lifetimeMs > 0 ? Math.min(LONGEST_PAUSE_MS, lifetimeMs / 3) : LONGEST_PAUSE_MS;
  return Math.min(FIRST_PAUSE_MS * 2 ** (crashes - STARTS_AT_ONCE), longestMs);
}

function notesFile(environment: Environment): string | undefined {
  return runtimeFile(environment, 'starts.json');
}

function notesOf(value: unknown): readonly number[] {
  return Array.isArray(value) ? value.filter((atMs) => Number.isFinite(atMs)) : [];
}
