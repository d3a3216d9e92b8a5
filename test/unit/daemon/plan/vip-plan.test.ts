import assert from 'node:assert/strict';
import { test } from 'node:test';
import { plannedLayer2Vips, planVips, type VipPlanInput } from '../../../../src/daemon/plan/vip-plan.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { NO_NODE_RULES } from '../../../../src/placement/node-rules.ts';
import { prefix } from '../../iface/routed-kernel.ts';

const noCandidates = () => [];

const LOCAL = '10.0.0.9' as Ip;
const VIRTUAL = '203.0.113.9' as Ip;
const WITHHELD = '10.0.0.1' as Ip;

function planOf(input: Partial<VipPlanInput>) {
  return runAllSteps(
    planVips({
      desired: [LOCAL, VIRTUAL].map((ip) => ({ ip, services: ['default/web'] })),
      withheld: [],
      wanted: { addresses: new Map(), nodeRules: NO_NODE_RULES, isFresh: true },
      node: 'n1',
      services: new Map(),
      endpointsSynced: true,
      areServicesListed: true,
      ipsToProbe: noCandidates,
      isAllocator: true,
      hasGossip: false,
      others: undefined,
      host: 'h1',
      isBooting: false,
      isDrained: false,
      whyModeUnknown: { v4: undefined, v6: undefined },
      routeOf: (ip) =>
        ip === VIRTUAL
          ? { route: prefix('203.0.113.0/24'), reason: undefined, reservedReason: undefined, isInPool: true }
          : undefined,
      ...input,
    }),
  );
}

function wantedOn(node: string): VipPlanInput['wanted'] {
  const addresses = new Map([LOCAL, VIRTUAL].map((ip) => [ip, { ip, nodes: new Set([node]) }]));
  return { addresses, nodeRules: NO_NODE_RULES, isFresh: true };
}

function told(plan: ReturnType<typeof planOf>): readonly string[] {
  return plan.addresses.map(({ ip, kind, placement }) => `${ip} ${kind} ${placement}`);
}

test('planVips() lists every VIP once, with its kind and placement', () => {
  assert.deepEqual(told(planOf({})), [`${VIRTUAL} virtual here`, `${LOCAL} local here`]);
  const elsewhere = planOf({ wanted: wantedOn('n2') });
  assert.deepEqual(told(elsewhere), [`${VIRTUAL} virtual elsewhere`, `${LOCAL} local nowhere`]);
  assert.deepEqual(plannedLayer2Vips(elsewhere), []);
  assert.deepEqual(
    elsewhere.unserved.map(({ ip, state }) => [ip, state]),
    [[LOCAL, 'unserved']],
  );
});

test('planVips() leaves layer 2 VIPs to the election when the host gossips, wherever the endpoints are', () => {
  const plan = planOf({ wanted: wantedOn('n2'), hasGossip: true });
  assert.deepEqual(
    plannedLayer2Vips(plan).map(({ ip }) => ip),
    [LOCAL],
  );
  assert.deepEqual(plan.unserved, []);
});

test("planVips() lists a VIP that is a host's own IP as unserved, and places it nowhere", () => {
  const [own] = planOf({ wanted: wantedOn('n2') }).unserved;
  assert.ok(own !== undefined);
  const plan = planOf({ withheld: [{ ...own, ip: WITHHELD }] });
  assert.deepEqual(
    plan.unserved.map(({ ip }) => ip),
    [WITHHELD],
  );
  assert.ok(plan.addresses.every(({ ip }) => ip !== WITHHELD));
});

test("planVips() reuses the previous plan's objects for unchanged VIPs", () => {
  const previous = planOf({ wanted: wantedOn('n1') });
  const same = planOf({ wanted: wantedOn('n1'), previous });
  assert.equal(same.addresses, previous.addresses);
  assert.equal(same.wanted.addresses, previous.wanted.addresses);
  const changed = planOf({
    wanted: wantedOn('n1'),
    desired: [
      { ip: LOCAL, services: ['default/other'] },
      { ip: VIRTUAL, services: ['default/web'] },
    ],
    previous,
  });
  const find = (plan: typeof previous, ip: Ip) => plan.addresses.find((each) => each.ip === ip);
  assert.equal(find(changed, VIRTUAL), find(previous, VIRTUAL));
  assert.deepEqual(find(changed, LOCAL)?.services, ['default/other']);
  const moved = planOf({ wanted: wantedOn('n2'), previous });
  assert.deepEqual(moved, planOf({ wanted: wantedOn('n2') }));
});
