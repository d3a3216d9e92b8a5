import { rmSync } from 'node:fs';
import { type Environment, remember, remembered, runtimeFile } from '../../../sys/files/runtime-file.ts';
import { pause } from './restart-backoff.ts';

/**
 * Backs off when lbd crashes repeatedly (a bug, a signal, out of memory). Otherwise systemd would restart it twenty times a second.
 *
 * lbd records each start in a file that a clean exit removes, so records found at startup mean crashes. The first restarts are
 * immediate, so that no VIP is lost. From the fifth start within a minute, the delay doubles from 1 s to 10 s. It never exceeds a
 * third of the VIP lifetime, so even a short-lived lbd renews them. A configuration change or a stop ends the delay.
 */

const WITHIN_MS = 60_000;
const STARTS_AT_ONCE = 4;
const FIRST_PAUSE_MS = 1_000;
const LONGEST_PAUSE_MS = 10_000;
/** More records would not lengthen the delay. */
const NOTES_MAX = 10;

export type CrashLoopOptions = {
  /** A change to any of these files or directories ends the delay. */
  readonly watched: readonly string[];
  /** The kernel lifetime of layer 2 VIPs, or 0 if they are permanent. */
  readonly lifetimeMs: number;
  /** The current time, on a clock that is continuous across processes. */
  readonly nowMs: number;
  /** Called before the delay begins. */
  readonly onPause: (crashes: number, pauseMs: number) => void;
};

/** Records this start, and waits if earlier ones crashed. Resolves with `stopped` if SIGTERM arrived during the wait. Never rejects. */
export async function beforeStart(
  options: CrashLoopOptions,
  environment: Environment,
): Promise<'start' | 'stopped'> {
  const file = notesFile(environment);
  if (file === undefined) return 'start';
  const { nowMs, lifetimeMs, watched } = options;
  const crashed = notesOf(remembered(file)).filter((atMs) => atMs <= nowMs && nowMs - atMs < WITHIN_MS);
  const pauseMs = pauseBefore(crashed.length, lifetimeMs);
  // Ignore a failed write: a full disk must not delay the restart after a kill.
  remember(file, [...crashed, nowMs].slice(-NOTES_MAX));
  if (pauseMs === 0) return 'start';
  options.onPause(crashed.length, pauseMs);
  const status = `crashed ${crashed.length} times within a minute; starting in ${pauseMs / 1_000} s, or when the configuration changes`;
  if ((await pause({ pauseMs, status, watched }, environment)) === 'over') return 'start';
  endedInOrder(environment);
  return 'stopped';
}

/** Forgets earlier crashes. Call it when lbd exits on request or with a known error. */
export function endedInOrder(environment: Environment): void {
  const file = notesFile(environment);
  if (file === undefined) return;
  try {
    rmSync(file, { force: true });
  } catch {
    // At worst, the stale records delay a later start.
  }
}

/** The startup delay in ms after this many crashes within a minute. */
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
