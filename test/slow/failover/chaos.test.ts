import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { parsePlan } from '../../chaos/plan/steps.ts';
import { runPlan } from '../../chaos/run.ts';
import { NO_RELEASED } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';
import { temporaryDirectory } from '../../unit/cli/support/fake-daemon.ts';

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

const SHARED_PLAN = `hosts 3 released=h3
  config spread=true
  service s1 pods=h1 key=a pool=lan dual=true policy=Local
  service s2 pods=h2 key=a pool=lan dual=true policy=Local protocols=TCP,UDP
  service s3 pods=h3 key=a pool=lan dual=true
  check
  upgrade h3
  check
  service s2 pods=h2,h3
  drain h1
  check
  power-off h1
  check`;

test('Services that share a VIP pass the chaos test before and after an upgrade, and without their owner', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const { complaints } = await runPlan(parsePlan(SHARED_PLAN, 'plan'), temporaryDirectory(context));
  assert.deepEqual(complaints, []);
});

const SILENT_PODS_PLAN = `hosts 3
  service s1 pods=h1,h2,h3 pool=lan dual=true protocols=TCP,UDP
  service s2 pods=h1,h2,h3 pool=routed
  service s3 pods=h1,h2,h3 pool=lan spread=true
  check
  no-forward h1 refuse
  check
  heal
  check
  break h2 tunnel
  check`;

test('the chaos test finds no failed connection beside a broken node with pods', {
  skip: SKIP,
}, async (context) => {
  const { complaints } = await runPlan(parsePlan(SILENT_PODS_PLAN, 'plan'), temporaryDirectory(context));
  assert.deepEqual(complaints, []);
});
