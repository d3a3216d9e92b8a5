/** The variables of `make chaos`. */

import { randomInt } from 'node:crypto';
import { LbdError } from '../../src/lib/errors.ts';

/** A longer test is divided between consecutive seeds, because a seed has one kind of cluster, and long plans are slow to shorten. */
const MAX_MINUTES_PER_SEED = 10;

export type Options = {
  readonly planFile: string | undefined;
  readonly variant: 'fault' | 'control';
  readonly seeds: readonly number[];
  readonly minutesPerSeed: number;
  readonly shortenMinutes: number;
};

/** Throws `chaos.input`. */
export function optionsOf(variables: Readonly<Record<string, string | undefined>>): Options {
  const number = (name: string, fallback: number, least: number, most: number) => {
    const text = variables[name] || String(fallback);
    if (/^\d+$/.test(text) && Number(text) >= least && Number(text) <= most) return Number(text);
    throw new LbdError(
      'chaos.input',
      `${name}: expected a whole number from ${least} to ${most}, got "${text}"`,
    );
  };
  const planFile = variables['PLAN'] || undefined;
  if (planFile && (variables['SEED'] || variables['MINUTES']))
    throw new LbdError('chaos.input', 'PLAN cannot be combined with SEED or MINUTES');
  const seed = number('SEED', randomInt(1_000_000), 0, 2 ** 32 - 1);
  const minutes = number('MINUTES', MAX_MINUTES_PER_SEED, 1, 10_000);
  const length = Math.ceil(minutes / MAX_MINUTES_PER_SEED);
  return {
    planFile,
    variant: number('CONTROL', 0, 0, 1) === 1 ? 'control' : 'fault',
    seeds: Array.from({ length }, (_, index) => seed + index),
    minutesPerSeed: minutes / length,
    shortenMinutes: number('SHORTEN', planFile ? 0 : 30, 0, 10_000),
  };
}
