import type { Random } from '../lib/prng.ts';

const FIRST_MS = 200;
const LONGEST_MS = 30_000;

/** Exponential backoff from 0.2 s to 30 s for `failures` ≥ 1. Half is jitter, so that hosts do not all reconnect at once. */
export function backoffMs(failures: number, random: Random): number {
  const whole = Math.min(LONGEST_MS, FIRST_MS * 2 ** Math.min(failures - 1, 20));
  return whole / 2 + (whole / 2) * random();
}
