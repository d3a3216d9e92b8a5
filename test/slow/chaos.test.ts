import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { parsePlan } from '../chaos/plan/steps.ts';
import { runPlan } from '../chaos/run.ts';
import { SKIP } from '../support/scenario.ts';
import { temporaryDirectory } from '../unit/cli/support/fake-daemon.ts';

const PLAN = `hosts 2 configMap=true
  config address=all
  service s1 pods=h1,h2 dual=true protocols=TCP,UDP
  service s2 pods=h2 pool=routed policy=Local egress=true
  check
  no-forward h1 proxy
  check
  heal
  drain h2
  check-restart
  # The oracle does not know of this fault.
  show router ip rule add to 10.77.0.200 ipproto udp prohibit
  check 20`;

test('the chaos test accepts a working cluster, notices lost UDP traffic, and saves the plan', {
  skip: SKIP,
}, async (context) => {
  const directory = temporaryDirectory(context);
  const plan = parsePlan(PLAN, 'plan');
  const { complaints } = await runPlan(plan, directory);
  assert.deepEqual(complaints, [
    { kind: 'traffic', text: 's1 at 10.77.0.200 on h1 does not answer over UDP' },
  ]);
  const saved = (file: string) => readFileSync(join(directory, file), 'utf8');
  assert.deepEqual(parsePlan(saved('plan'), 'plan'), plan);
  assert.equal(JSON.parse(saved('state.json')).statuses.length, 2);
});
