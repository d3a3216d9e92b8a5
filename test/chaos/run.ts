/** Plays a plan in a new lab until the first complaint, and saves the evidence. */

import { appendFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { errorText } from '../../src/lib/errors.ts';
import type { LogLine } from '../support/lab/lab-lbd.ts';
import { ProbeCounter, probeWarningsIn } from '../support/probe-counter.ts';
import { releasedBinary } from '../support/released.ts';
import { kernelOf, observe } from './lab/observe.ts';
import { World } from './lab/world.ts';
import { judgeCrashes } from './oracle/crashes.ts';
import { judgeProbeWarning } from './oracle/false-alarms.ts';
import type { Complaint } from './oracle/types.ts';
import { viewOf } from './oracle/view.ts';
import { Model } from './plan/model.ts';
import { formatPlan, formatStep, type Step, type Verb } from './plan/steps.ts';
import { Player } from './player.ts';

/** The kind of complaint for a step that threw, as when lbd does not answer. */
export const ABORTED = 'aborted';

/** The steps that can end an lbd process. */
const EXITS: readonly Verb[] = [
  'restart',
  'kill',
  'upgrade',
  'stop',
  'shut-down',
  'power-off',
  'config',
  'check-restart',
];

export type Outcome = {
  readonly played: readonly Step[];
  /** The last played step caused them. */
  readonly complaints: readonly Complaint[];
  /** The Service probes that the hosts sent, and their warnings with or without a cause. */
  readonly probes: { readonly sent: number; readonly warnings: number };
};

export async function runPlan(
  plan: Iterable<Step>,
  directory: string,
  print: (text: string) => void = () => {},
): Promise<Outcome> {
  const steps = Iterator.from(plan);
  let step = steps.next().value;
  if (step === undefined) throw new Error('the plan has no steps');
  // Its first build blocks the process, so it must not happen in a running lab.
  if (step.settings['released']) releasedBinary();
  mkdirSync(directory, { recursive: true });
  for (const file of ['plan', 'state.json']) rmSync(join(directory, file), { force: true });
  await using world = await World.create(new Model(step));
  const player = new Player(world, print);
  const play = (each: Step) => {
    print(formatStep(each));
    return player.play(each).catch((error) => [{ kind: ABORTED, text: errorText(error) }]);
  };
  const counter = new ProbeCounter();
  const countProbes = () => counter.read(world.running.map(({ host }) => host));
  const warnings = new Set<string>();
  const played: Step[] = [];
  let complaints: readonly Complaint[] = [];
  for (; step !== undefined && complaints.length === 0; step = steps.next().value) {
    played.push(step);
    appendFileSync(join(directory, 'plan'), formatPlan([step]));
    if (EXITS.includes(step.verb)) await countProbes();
    const found = await play(step);
    const crashes = world.machines.flatMap(({ name, logLines }) => judgeCrashes(name, logLines));
    complaints = [...crashes, ...falseAlarmsIn(world, warnings), ...found];
  }
  await countProbes();
  // A written plan may go on to show why its check has failed.
  for (; step?.verb === 'show'; step = steps.next().value) await play(step);
  for (const { name, log } of world.machines) writeFileSync(join(directory, `${name}.log`), log);
  if (complaints.length > 0) {
    const state = await stateOf(world).catch((error) => ({ error: errorText(error) }));
    writeFileSync(join(directory, 'state.json'), JSON.stringify({ complaints, ...state }, undefined, 1));
  }
  return { played, complaints, probes: { sent: counter.sent, warnings: warnings.size } };
}

/** Judges the warnings of the Service probe that are not in `judged`, and adds them. */
function falseAlarmsIn({ model, machines }: World, judged: Set<string>): readonly Complaint[] {
  const timeOf = ({ time }: LogLine) => performance.now() - (Date.now() - Date.parse(String(time)));
  const warnings = machines.flatMap(({ logLines, name }) => probeWarningsIn(logLines, name));
  const fresh = warnings.filter((line) => !judged.has(JSON.stringify(line)));
  for (const line of fresh) judged.add(JSON.stringify(line));
  return fresh.flatMap((line) => judgeProbeWarning(model, line, timeOf(line)));
}

async function stateOf(world: World): Promise<object> {
  const { model } = world;
  const view = viewOf(model, await observe(world));
  const hosts = await Promise.all(
    world.running.map(async (machine) => ({
      name: machine.name,
      kernel: await kernelOf(machine),
      explanations: await Promise.all(
        view.vips.map(({ ip }) => machine.ask('GET', `explain?subject=${ip}`).catch(errorText)),
      ),
    })),
  );
  return {
    ...view,
    model: { ...model, services: Object.fromEntries(model.services), history: undefined },
    hosts,
  };
}
