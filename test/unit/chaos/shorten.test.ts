import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drawPlan } from '../../chaos/plan/draw.ts';
import { shorten, withFoldedHistory } from '../../chaos/plan/shorten.ts';
import { formatPlan, type Step } from '../../chaos/plan/steps.ts';
import { modelAfter, planOf } from './plans.ts';

const PLAN = planOf(
  `hosts 2 configMap=true;service s1 dual=true egress=true;kill h1;${'wait 1;check;'.repeat(50)}drain h2;check`,
);
const hasFault = (plan: readonly Step[]) => /egress=true.*kill h1.*drain h2/s.test(formatPlan(plan));

test('shortening leaves only the steps and settings that cause the fault, in far fewer replays than steps', async () => {
  let replays = 0;
  const short = await shorten(PLAN, {
    fails: async (plan) => ++replays > 0 && hasFault(plan),
    hasTime: () => true,
  });
  assert.deepEqual(short, planOf('hosts 2;service s1 egress=true;kill h1;drain h2;check'));
  assert.ok(replays < 40, `${replays} replays`);
});

test('when the time is up, the best plan so far is the result', async () => {
  let replays = 0;
  const short = await shorten(PLAN, {
    fails: async (plan) => ++replays > 0 && hasFault(plan),
    hasTime: () => replays < 6,
  });
  assert.deepEqual([replays, hasFault(short), short.length < PLAN.length], [6, true, true]);
});

test('a plan that never fails again stays as it is', async () => {
  for (const plan of [PLAN, planOf('hosts 1')])
    assert.deepEqual(await shorten(plan, { fails: async () => false, hasTime: () => true }), plan);
});

test('folding the earlier rounds leads to the same cluster', () => {
  for (let seed = 0; seed < 8; seed++) {
    const plan = [...drawPlan(seed, (round) => round < 20)].slice(0, -1);
    const folded = withFoldedHistory(plan);
    assert.ok(folded.length < plan.length / 2);
    assert.deepEqual({ ...modelAfter(folded), history: [] }, { ...modelAfter(plan), history: [] });
  }
});
