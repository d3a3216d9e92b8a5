/** Shortens a failing plan by delta debugging: first its steps, then their settings. */

import { Model } from './model.ts';
import { type Step, stepOf } from './steps.ts';

export type Trials = {
  /** Replays a plan, and resolves with whether it fails in the same way. Each plan that does is the best so far. */
  fails(plan: readonly Step[]): Promise<boolean>;
  hasTime(): boolean;
};

/** Keeps the first step, which builds the lab, and the last one, which failed. */
export async function shorten(plan: readonly Step[], trials: Trials): Promise<readonly Step[]> {
  const folded = withFoldedHistory(plan);
  const start =
    folded.length < plan.length && trials.hasTime() && (await trials.fails(folded)) ? folded : plan;
  const steps = await minimise(
    start.slice(1, -1),
    (kept) => start.toSpliced(1, start.length - 2, ...kept),
    trials,
  );
  const settings = steps.flatMap((step, index) =>
    Object.entries(step.settings).map((entry) => ({ index, entry })),
  );
  const withOnly = (kept: typeof settings) =>
    steps.map((step, index) => ({
      ...step,
      settings: Object.fromEntries(kept.filter((each) => each.index === index).map(({ entry }) => entry)),
    }));
  return minimise(settings, withOnly, trials);
}

/** Replaces all rounds but the last with the settings that they left. Most faults survive that, and replays become much faster. */
export function withFoldedHistory(plan: readonly Step[]): readonly Step[] {
  const [first] = plan;
  if (first === undefined) return plan;
  const model = new Model(first);
  let folded = plan;
  for (const [index, step] of plan.slice(0, -1).entries()) {
    if (!model.apply(step) || step.verb !== 'check' || !model.isHealthy) continue;
    folded = [
      first,
      ...model.history.filter(({ verb }) => verb === 'upgrade'),
      stepOf('config', '', '', model.config),
      ...model.hosts.map(({ name, node }) => stepOf('node', name, '', { edge: '', ...node })),
      ...model.hosts.filter(({ isDrained }) => isDrained).map(({ name }) => stepOf('drain', name)),
      ...(model.staticRouteHost === undefined ? [] : [stepOf('add-route', model.staticRouteHost)]),
      ...[...model.services].map(([name, settings]) => stepOf('service', name, '', settings)),
      ...plan.slice(index),
    ];
  }
  return folded;
}

/** Tries to remove each half of the parts, then each quarter, and so on. */
async function minimise<Part>(
  parts: readonly Part[],
  planOf: (kept: Part[]) => readonly Step[],
  trials: Trials,
): Promise<readonly Step[]> {
  let kept = [...parts];
  let size = kept.length;
  do {
    size = Math.ceil(Math.min(size, kept.length) / 2);
    for (let at = 0; at < kept.length && trials.hasTime();) {
      const fewer = kept.toSpliced(at, size);
      if (await trials.fails(planOf(fewer))) kept = fewer;
      else at += size;
    }
  } while (size > 1);
  return planOf(kept);
}
