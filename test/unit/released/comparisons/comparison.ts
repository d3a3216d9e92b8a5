/** Runs random scenarios with today's sources and with those of another commit. See docs/design/testing.md. */

import { execFileSync } from 'node:child_process';
import * as fc from 'fast-check';
import { faultOf, Outcome } from './outcome.ts';
import { loadCommit, loadToday, type Version } from './versions.ts';

/** `own` is the version under test. In a scenario of an upgrade, some hosts run `old`. */
export type Versions = { readonly own: Version; readonly old: Version };

export type Model<Scenario> = {
  readonly name: string;
  readonly scenarios: fc.Arbitrary<Scenario>;
  /** How much longer a VIP may be dead: about one step of the model's clock. */
  readonly toleranceMs: number;
  play(scenario: Scenario, versions: Versions, outcome: Outcome): void | Promise<void>;
  /** The scenario for people, as lines. */
  describe(scenario: Scenario): readonly string[];
};

/** Set for a refactoring: the commit whose results must be equal to today's. */
export const EQUAL_TO = process.env['EQUAL_TO'] || undefined;

let loading: Promise<readonly [today: Version, other: Version]> | undefined;

/** Throws with the seed and the smallest failing scenario that it finds. */
export async function compare<Scenario>(model: Model<Scenario>, seed: number, runs: number): Promise<void> {
  loading ??= Promise.all([loadToday(), loadCommit(EQUAL_TO && hashOf(EQUAL_TO))]);
  const [today, old] = await loading;
  const outcomeOf = async (scenario: Scenario, own: Version) => {
    const outcome = new Outcome(EQUAL_TO !== undefined);
    await model.play(scenario, { own, old }, outcome);
    return outcome;
  };
  const faultIn = async (scenario: Scenario) =>
    faultOf(await outcomeOf(scenario, today), await outcomeOf(scenario, old), model.toleranceMs);
  // While fast-check shrinks a scenario, each one that fails is smaller than the one before.
  let lastFailure: readonly string[] | undefined;
  const holds = async (scenario: Scenario) => {
    const fault = await faultIn(scenario).catch((error: Error) => error.stack);
    if (fault !== undefined) lastFailure = [fault, 'The scenario:', ...model.describe(scenario)];
    return fault === undefined;
  };
  try {
    await fc.assert(fc.property(model.scenarios, holds), { seed, numRuns: runs, plugins: [fc.unbiased()] });
  } catch (error) {
    if (lastFailure === undefined) throw error;
    const title = `${model.name}, beside ${EQUAL_TO ?? 'the last release'}, with the seed ${seed}:`;
    throw new Error([title, ...lastFailure].join('\n'));
  }
}

/** Trees are cached by their commit, so a name such as `HEAD` would find an earlier one. */
function hashOf(revision: string): string {
  const options = { cwd: import.meta.dirname, encoding: 'utf8' } as const;
  return execFileSync('git', ['rev-parse', '--verify', `${revision}^{commit}`], options).trim();
}

/** One of the keys, each as often as its weight says. Shrinks to the first. */
export function weighted<Key extends string>(weights: Readonly<Record<Key, number>>): fc.Arbitrary<Key> {
  const entries = Object.entries(weights) as [Key, number][];
  return fc.constantFrom(...entries.flatMap(([key, weight]) => Array<Key>(weight).fill(key)));
}
