import type { Random } from '../lib/prng.ts';
import { exponentialBackoffMs } from '../lib/time.ts';

const MIN_BACKOFF_MS = 200;
const MAX_BACKOFF_MS = 30_000;

/** Exponential backoff from 0.2 s to 30 s for `failures` ≥ 1. Half is jitter, so that hosts do not all reconnect at once. */
export function backoffMs(failures: number, random: Random): number {
  const delayMs = exponentialBackoffMs(failures, MIN_BACKOFF_MS, MAX_BACKOFF_MS);
  return delayMs / 2 + (delayMs / 2) * random();
}
