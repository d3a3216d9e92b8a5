/**
 * Backs off when lbd cannot start. Otherwise systemd would restart it twenty times a second.
 *
 * After a first failure the process exits at once, so that `systemctl start` reports it without delay. If the same failure repeats,
 * the process waits before it exits, doubling from 1 s to 10 s. A configuration change or a stop ends the wait.
 */

import { createHash } from 'node:crypto';
import { rmSync } from 'node:fs';
import { exponentialBackoffMs } from '../../../lib/time.ts';
import {
  type Environment,
  readRuntimeFile,
  runtimeFile,
  writeRuntimeFile,
} from '../../../sys/files/runtime-file.ts';
import { backOff } from './restart-backoff.ts';

const MIN_BACKOFF_MS = 1_000;
const MAX_BACKOFF_MS = 10_000;

/** The hash of a failure's text, and how many times in a row it has occurred. */
type FailureRecord = { readonly failure: string; readonly times: number };

/** Delays the exit if startup failed the same way as last time. A change to a `watched` file or SIGTERM ends the delay. Never rejects. */
export async function backOffAfterFailure(
  failure: string,
  watched: readonly string[],
  environment: Environment,
): Promise<'failed' | 'stopped'> {
  const file = failureFile(environment);
  if (file === undefined) return 'failed';
  const saved = readRuntimeFile(file);
  const hash = createHash('sha256').update(failure).digest('hex');
  const times = isFailureRecord(saved) && saved.failure === hash ? saved.times + 1 : 1;
  // lbd cannot count repeated failures if it cannot write the file, so it then uses the maximum delay.
  const delayMs = writeRuntimeFile(file, { failure: hash, times }) ? failureBackoffMs(times) : MAX_BACKOFF_MS;
  if (delayMs === 0) return 'failed';
  const status = `cannot start; retrying in ${delayMs / 1_000} s, or when the configuration changes`;
  const outcome = await backOff({ delayMs, status, watched }, environment);
  if (outcome === 'over') return 'failed';
  // An operator stopped or restarted lbd, so report the next failure without delay.
  forgetFailedStarts(environment);
  return 'stopped';
}

/** Resets the backoff. Call it after a successful start. */
export function forgetFailedStarts(environment: Environment): void {
  const file = failureFile(environment);
  if (file === undefined) return;
  try {
    rmSync(file, { force: true });
  } catch {
    // Ignore the error. At worst, the leftover file makes a later failure look like a repeat, which delays that exit.
  }
}

/** The delay in ms after the same failure has occurred this many times in a row. */
export function failureBackoffMs(times: number): number {
  return times <= 1 ? 0 : exponentialBackoffMs(times - 1, MIN_BACKOFF_MS, MAX_BACKOFF_MS);
}

function failureFile(environment: Environment): string | undefined {
  return runtimeFile(environment, 'failed-start.json');
}

function isFailureRecord(value: unknown): value is FailureRecord {
  if (typeof value !== 'object' || value === null || !('failure' in value) || !('times' in value))
    return false;
  return typeof value.failure === 'string' && Number.isSafeInteger(value.times);
}
