import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { ReconcileScheduler } from '../../../../../src/daemon/controllers/reconcile/scheduler.ts';
import { Reconciler } from '../../../../../src/daemon/controllers/reconciler.ts';
import type { VipPlan } from '../../../../../src/daemon/plan/vip-plan.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { ownLoopTurn } from '../../../../../src/sys/time-slices.ts';
import { pool, service } from '../../../ipam/fixtures.ts';
import { configWith, standInDeps } from '../../support/reconciler-deps.ts';

/** Each reading of the clock costs this much CPU time, so that every stage needs many time slices and would cause a backoff. */
const READING_MS = 2;
/** Several times what a reconciliation needs. */
const TURNS = 1_000;

function servicesOf(count: number) {
  const all = Array.from({ length: count }, (_, at) => service(`web-${at}`, { status: [`192.0.2.${at}`] }));
  return new Map(all.map((each) => [each.key, each]));
}

/** A reconciler that has applied a plan from the cache file. No timer fires afterwards, so a run that backs off never starts. */
async function restarted(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const api = { services: servicesOf(1), areServicesListed: false, areEndpointsListed: false };
  let nowMs = 0;
  let plan: VipPlan | undefined;
  const now = () => {
    nowMs += READING_MS;
    return instant(nowMs);
  };
  const scheduler = new ReconcileScheduler(() => reconciler.reconcile(), now);
  const deps = standInDeps(configWith({ name: 'h1', node: 'n1' }, [pool('p', ['192.0.2.0/24'])]));
  const apply = (applied: VipPlan) => {
    plan = applied;
    nowMs += 1_000;
  };
  const reconciler: Reconciler = new Reconciler({
    ...deps,
    cluster: {
      ...deps.cluster,
      services: () => api.services,
      synced: () => api.areServicesListed,
      endpointsSynced: () => api.areEndpointsListed,
    },
    scheduler,
    controllers: () => [{ apply }],
    now,
  });
  t.after(() => reconciler.close());
  /** Resolves with the plan that follows the change without a backoff, if there is one. */
  const planAfter = async (change: Partial<typeof api>): Promise<VipPlan | undefined> => {
    plan = undefined;
    Object.assign(api, change);
    reconciler.triggers.clusterChanged(undefined);
    for (let turn = 0; turn < TURNS; turn++) await ownLoopTurn();
    return plan;
  };
  reconciler.start();
  assert.equal((await planAfter({}))?.areServicesListed, false);
  return planAfter;
}

test('the first list of Services is applied without backoff, however many time slices it takes', async (t) => {
  const planAfter = await restarted(t);
  const plan = await planAfter({ services: servicesOf(50), areServicesListed: true });
  assert.equal(plan?.addresses.length, 50);
});

test('the first list of endpoints and the next change are applied without backoff, but later changes are not', async (t) => {
  const planAfter = await restarted(t);
  await planAfter({ areServicesListed: true });
  assert.ok(await planAfter({}), 'a change between the lists');
  assert.equal((await planAfter({ areEndpointsListed: true }))?.endpointsSynced, true);
  assert.ok(await planAfter({}), 'the next change');
  assert.equal(await planAfter({}), undefined);
});

test('until the Services are listed, plans from the cache file back off', async (t) => {
  const planAfter = await restarted(t);
  assert.equal(await planAfter({ areEndpointsListed: true }), undefined);
});
