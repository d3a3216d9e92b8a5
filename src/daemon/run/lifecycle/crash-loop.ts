/**
 * Backs off when lbd crashes repeatedly (a bug, a signal, out of memory). Otherwise systemd would restart it twenty times a second.
 *
 * lbd records each start in a file that a clean exit removes, so records found at startup mean crashes. The first restarts are
 * immediate, so that no VIP is lost. From the fifth start within a minute, the delay doubles from 1 s to 10 s. It never exceeds a
 * third of the VIP lifetime, so even a short-lived lbd renews them. A configuration change or a stop ends the delay.
 */

import { rmSync } from 'node:fs';
import { exponentialBackoffMs } from '../../../lib/time.ts';
import {
  type Environment,
  readRuntimeFile,
  runtimeFile,
  writeRuntimeFile,
} from '../../../sys/files/runtime-file.ts';
import { backOff } from './restart-backoff.ts';

const CRASH_WINDOW_MS = 60_000;
const IMMEDIATE_STARTS = 4;
const MIN_BACKOFF_MS = 1_000;
const MAX_BACKOFF_MS = 10_000;
/** The most start times kept in the file. More would not lengthen the backoff. */
const MAX_SAVED_STARTS = 10;

export type CrashLoopOptions = {
  /** Configuration files and directories. A change to any of them ends the backoff. */
  readonly watched: readonly string[];
  /** The kernel lifetime of layer 2 VIPs, or 0 if they are permanent. */
  readonly lifetimeMs: number;
  /** The current time, on a clock that is continuous across processes. */
  readonly nowMs: number;
  /** Called before lbd delays its start because of earlier crashes. */
  readonly onBackoff: (crashes: number, delayMs: number) => void;
};

/** Records this start, and waits if earlier ones crashed. Resolves with `stopped` if SIGTERM arrived during the wait. Never rejects. */
export async function backOffAfterCrashes(
  options: CrashLoopOptions,
  environment: Environment,
): Promise<'start' | 'stopped'> {
  const file = startsFile(environment);
  if (file === undefined) return 'start';
  const { nowMs, lifetimeMs, watched } = options;
  const crashTimes = parseStartTimes(readRuntimeFile(file)).filter(
    (atMs) => atMs <= nowMs && nowMs - atMs < CRASH_WINDOW_MS,
  );
  const delayMs = crashBackoffMs(crashTimes.length, lifetimeMs);
  // Ignore a failed write: a full disk must not delay the restart after a kill.
  writeRuntimeFile(file, [...crashTimes, nowMs].slice(-MAX_SAVED_STARTS));
  if (delayMs === 0) return 'start';
  options.onBackoff(crashTimes.length, delayMs);
  const status = `crashed ${crashTimes.length} times within a minute; starting in ${delayMs / 1_000} s, or when the configuration changes`;
  if ((await backOff({ delayMs, status, watched }, environment)) === 'over') return 'start';
  recordCleanExit(environment);
  return 'stopped';
}

/** Forgets earlier crashes. Call it when lbd exits on request or with a known error. */
export function recordCleanExit(environment: Environment): void {
  const file = startsFile(environment);
  if (file === undefined) return;
  try {
    rmSync(file, { force: true });
  } catch {
    // Ignore the error. At worst, a later start mistakes the leftover start times for crashes and waits.
  }
}

/** The startup delay in ms after this many crashes within a minute. */
export function crashBackoffMs(crashes: number, lifetimeMs: number): number {
  if (crashes < IMMEDIATE_STARTS) return 0;
  const maxMs = lifetimeMs > 0 ? Math.min(MAX_BACKOFF_MS, lifetimeMs / 3) : MAX_BACKOFF_MS;
  return exponentialBackoffMs(crashes - IMMEDIATE_STARTS + 1, MIN_BACKOFF_MS, maxMs);
}

function startsFile(environment: Environment): string | undefined {
  return runtimeFile(environment, 'starts.json');
}

function parseStartTimes(value: unknown): readonly number[] {
  return Array.isArray(value) ? value.filter((atMs) => Number.isFinite(atMs)) : [];
}
