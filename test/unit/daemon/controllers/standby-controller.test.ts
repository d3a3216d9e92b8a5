import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { retentionOf } from '../../../../src/bgp/retention.ts';
import { StandbyController } from '../../../../src/daemon/controllers/standby-controller.ts';
import type { VipPlan } from '../../../../src/daemon/plan/vip-plan.ts';
import { UNKNOWN } from '../../../../src/iface/probing/path-check.ts';
import { instant } from '../../../../src/lib/time.ts';
import { factsOf } from '../../../../src/placement/facts/facts.ts';
import { familyScope, reachOf } from '../../../../src/placement/facts/routes.ts';
import { buildVipPlan } from '../../builders/vip-plan.ts';

function standby(context: TestContext, onFacts = () => {}) {
  const service = new StandbyController({
    election: () => undefined,
    bgp: { retention: () => retentionOf([]), routers: () => [], lastReceivedAt: () => instant(0) },
    mayHaveRoutedVips: () => true,
    reachability: { watch: () => {}, of: () => UNKNOWN },
    now: () => instant(0),
    onFacts,
    onChange: () => {},
  });
  context.after(() => service.close());
  const plan = (fields: Partial<VipPlan>, isBooting = false) =>
    service.apply(buildVipPlan({ isBooting, ...fields }));
  /** What other hosts read from its facts. */
  const reach = () => reachOf(factsOf(service.facts), [familyScope('v4')]);
  return { service, plan, reach };
}

test('no host leaves a routed VIP to one that starts, or has never listed the Services', (context) => {
  const { service, plan, reach } = standby(context);
  assert.equal(reach(), 'down');
  plan({ areServicesListed: false });
  assert.equal(reach(), 'down');
  plan({ areServicesListed: true });
  assert.deepEqual(service.facts, {});
});

test('no host leaves a routed VIP to one that stops', async (context) => {
  const { service, plan, reach } = standby(context);
  plan({ areServicesListed: true, routeFacts: {} });
  assert.equal(reach(), 'all');
  await service.beforeStop(undefined);
  assert.equal(reach(), 'down');
});

test('the end of a boot is gossiped together with the routes that follow from it', (context) => {
  const gossiped: unknown[] = [];
  const { service, plan, reach } = standby(context, () => gossiped.push([service.isBooting, reach()]));
  const down = { routesDown: [familyScope('v4')] };
  plan({ routeFacts: {} }, true);
  plan({ routeFacts: down });
  plan({ routeFacts: down }, true);
  assert.deepEqual(gossiped, [
    [true, 'all'],
    [false, 'down'],
    [true, 'down'],
  ]);
});
