import * as fc from 'fast-check';
import { checkSteps, steps } from '../unit/ipam/pool-model.ts';
import { compare } from '../unit/released/comparisons/comparison.ts';
import { MODELS } from '../unit/released/comparisons/models.ts';
import { chaos } from './support/chaos.ts';

/**
 * Random clusters with random faults, random edits of pools, and random comparisons with the last release, for as long as you like:
 * `make soak SECONDS=60`. It prints each seed, and for a seed that fails the log of all faults or edits, or the scenario.
 * `make soak SEED=7` repeats exactly the run of that seed.
 */

const { SECONDS, SEED } = process.env;
const SEEDS = 2 ** 31;
/** Sequences of edits for each seed: about as much work as the cluster. */
const POOL_RUNS = 200;
/** The share of the scenarios of `make test` that each seed compares. */
const COMPARED_SHARE = 0.1;

/** Returns whether the run passed. */
async function run(seed: number): Promise<boolean> {
  const startedAt = performance.now();
  try {
    const { hosts, simulatedMs, trace } = chaos(seed, { hasSelectors: seed % 2 === 1 });
    const speed = (simulatedMs / (performance.now() - startedAt)).toFixed(0);
    await fc.assert(fc.property(steps, checkSteps), { seed, numRuns: POOL_RUNS });
    for (const [model, runs] of MODELS) await compare(model, seed, Math.ceil(runs * COMPARED_SHARE));
    console.log(`seed ${seed}: well, ${hosts} hosts, ${speed} times real time, trace ${trace}`);
    return true;
  } catch (error) {
    console.log(`${error instanceof Error ? error.message : error}\nmake soak SEED=${seed} runs it again`);
    return false;
  }
}

async function soak(seconds: number): Promise<boolean> {
  const endAt = performance.now() + 1_000 * seconds;
  let runs = 0;
  const failed: number[] = [];
  while (performance.now() < endAt) {
    const seed = Math.floor(Math.random() * SEEDS);
    runs += 1;
    if (!(await run(seed))) failed.push(seed);
  }
  console.log(
    `${runs} seeds in ${seconds} s, ${failed.length} failed${failed.length > 0 ? `: ${failed}` : ''}`,
  );
  return failed.length === 0;
}

const isWell = await (SEED === undefined || SEED === '' ? soak(Number(SECONDS ?? 60)) : run(Number(SEED)));
process.exitCode = isWell ? 0 : 1;
