/** `make chaos` (docs/design/testing.md). Exits with 1 after a complaint, and with 2 if the test could not run to its end. */

import { readFileSync, writeFileSync } from 'node:fs';
import { join, parse } from 'node:path';
import { errorText } from '../../src/lib/errors.ts';
import { SKIP } from '../support/scenario.ts';
import { optionsOf } from './options.ts';
import { drawPlan } from './plan/draw.ts';
import { shorten } from './plan/shorten.ts';
import { formatPlan, parsePlan, type Step } from './plan/steps.ts';
import { ABORTED, type Outcome, runPlan } from './run.ts';

const MAX_PRINTED_COMPLAINTS = 12;

/** With the time in UTC, as in lbd's logs. */
function print(text: string): void {
  console.log(`${new Date().toISOString().slice(11, 21)} ${text}`);
}

function timeLimit(minutes: number): () => boolean {
  const endMs = performance.now() + 60_000 * minutes;
  return () => performance.now() < endMs;
}

async function main(): Promise<number> {
  const { planFile, variant, seeds, minutesPerSeed, shortenMinutes } = optionsOf(process.env);
  if (planFile !== undefined)
    return test(
      `replay-${parse(planFile).name}`,
      parsePlan(readFileSync(planFile, 'utf8'), planFile, variant),
      shortenMinutes,
    );
  for (const seed of seeds) {
    const code = await test(`seed-${seed}`, drawPlan(seed, timeLimit(minutesPerSeed)), shortenMinutes);
    if (code !== 0) return code;
  }
  return 0;
}

async function test(name: string, plan: Iterable<Step>, shortenMinutes: number): Promise<number> {
  if (SKIP) throw new Error(`cannot start a lab: ${SKIP}`);
  const directory = join('build/chaos', name);
  print(`${name}: the plan and the logs go to ${directory}`);
  const outcome = await runPlan(plan, directory, print);
  const { played, complaints, probes } = outcome;
  for (const { kind, text } of complaints.slice(0, MAX_PRINTED_COMPLAINTS)) print(`FAILED ${kind}: ${text}`);
  print(`${name}: steps: ${played.length}, complaints: ${complaints.length}`);
  print(`${name}: Service probes sent: ${probes.sent}, their warnings: ${probes.warnings}`);
  if (complaints.length === 0) return 0;
  const file =
    shortenMinutes > 0 ? await saveShortened(outcome, directory, shortenMinutes) : join(directory, 'plan');
  print(`to replay it: make chaos PLAN=${file}`);
  return complaints[0]?.kind === ABORTED ? 2 : 1;
}

/** Saves each improvement at once, so that an interruption loses nothing. Resolves with the file. */
async function saveShortened(
  { played, complaints }: Outcome,
  directory: string,
  minutes: number,
): Promise<string> {
  const file = join(directory, 'short.plan');
  writeFileSync(file, formatPlan(played));
  print(`shortening ${file} for about ${minutes} min at most`);
  const fails = async (plan: readonly Step[]) => {
    const trial = await runPlan(plan, join(directory, 'trial'));
    const isSame = trial.complaints.some(({ kind }) => kind === complaints[0]?.kind);
    print(`a plan of ${plan.length} steps ${isSame ? 'has' : 'does not have'} the complaint`);
    if (isSame) writeFileSync(file, formatPlan(plan));
    return isSame;
  };
  print(
    `the shortest failing plan:\n${formatPlan(await shorten(played, { fails, hasTime: timeLimit(minutes) }))}`,
  );
  return file;
}

process.exitCode = await main().catch((error) => {
  console.error(`chaos: ${errorText(error)}`);
  return 2;
});
