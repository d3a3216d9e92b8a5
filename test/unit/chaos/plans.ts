import assert from 'node:assert/strict';
import { Model } from '../../chaos/plan/model.ts';
import { parsePlan, type Step } from '../../chaos/plan/steps.ts';

/** Semicolons separate the lines. */
export function planOf(text: string): readonly Step[] {
  return parsePlan(text.replaceAll(';', '\n'), 'plan');
}

export function modelAfter(plan: readonly Step[]): Model {
  const model = new Model(plan[0] ?? assert.fail());
  for (const step of plan) model.apply(step);
  return model;
}
