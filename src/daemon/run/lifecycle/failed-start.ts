import { createHash } from 'node:crypto';
import { rmSync } from 'node:fs';
import { type Environment, remember, remembered, runtimeFile } from '../../../sys/files/runtime-file.ts';
import { pause } from './restart-backoff.ts';

/**
 * Delays an lbd that cannot start. Without the delay, systemd would start it twenty times a second.
 *
 * After a first failure the process ends at once, so that `systemctl start` reports it at once. If the start before failed in
 * the same way, the process waits before it ends: 1 s, then twice as long each time, at most 10 s. A change of the
 * configuration or a stop ends the wait.
 */

const FIRST_PAUSE_MS = 1_000;
const LONGEST_PAUSE_MS = 10_000;

/** A failure, and how often it has come in a row. */
type Memory = { readonly failure: string; readonly times: number };

/**
 * Call this after printing the failure; it waits if the same failure came before. A change in the files and directories of
 * `watched` may help, and ends the wait. Resolves with `stopped` when SIGTERM came, else with `failed`; never rejects.
 */
export async function afterFailedStart(
  failure: string,
  watched: readonly string[],
  environment: Environment,
): Promise<'failed' | 'stopped'> {
  const file = memoryFile(environment);
  if (file === undefined) return 'failed';
  const known = remembered(file);
  const hash = createHash('sha256').update(failure).digest('hex');
  const times = isMemory(known) && known.failure === hash ? known.times + 1 : 1;
  // If lbd cannot save the failure, it cannot tell a first one from a repeated one: wait as long as for a repeated one.
  const pauseMs = remember(file, { failure: hash, times }) ? pauseAfter(times) : LONGEST_PAUSE_MS;
  if (pauseMs === 0) return 'failed';
  const status = `cannot start; retrying in ${pauseMs / 1_000} s, or when the configuration changes`;
  const outcome = await pause({ pauseMs, status, watched }, environment);
  if (outcome === 'over') return 'failed';
  // Somebody stopped or restarted lbd on purpose: report the next failure at once.
  forgetFailedStarts(environment);
  return 'stopped';
}

/** lbd has started: forget earlier failures. */
export function forgetFailedStarts(environment: Environment): void {
  const file = memoryFile(environment);
  if (file === undefined) return;
  try {
    rmSync(file, { force: true });
  } catch {
    // The file that stays may cause a pause later.
  }
}

/** How long to wait when the same start failed this many times in a row, in ms. */
export function pauseAfter(times: number): number {
  return times <= 1 ? 0 : Math.min(FIRST_PAUSE_MS * 2 ** (times - 2), LONGEST_PAUSE_MS);
}

function memoryFile(environment: Environment): string | undefined {
  return runtimeFile(environment, 'failed-start.json');
}

function isMemory(value: unknown): value is Memory {
  if (typeof value !== 'object' || value === null || !('failure' in value) || !('times' in value))
    return false;
  return typeof value.failure === 'string' && Number.isSafeInteger(value.times);
}
