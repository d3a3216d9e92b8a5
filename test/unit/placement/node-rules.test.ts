/** A trait of a Node must reach both kinds of placement without any code on the way that names it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { planVips, type VipPlan } from '../../../src/daemon/plan/vip-plan.ts';
import { hostPrefixOf, type Ip } from '../../../src/lib/ip.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { isSameApartFromLabels, NO_NODE_RULES, nodeRulesOf } from '../../../src/placement/node-rules.ts';
import type { NodeRules } from '../../../src/placement/types.ts';
import { address, Cluster, wantedOf } from '../election/ownership-cluster.ts';

const LAYER2 = address(0);
const ROUTED = '203.0.113.9' as Ip;
const NODE = 'node-0';
/** The last one stands for any trait that is added later. */
const TRAITS = ['isExcluded', 'isNotReady', 'lacksNetwork', 'isUnknownToTheCode'];

const rulesWith = (...traits: readonly string[]) =>
  nodeRulesOf(Object.fromEntries(traits.map((trait) => [trait, [NODE]])));

function planOf(nodeRules: NodeRules, previous?: VipPlan): VipPlan {
  const route = { route: hostPrefixOf(ROUTED), reason: undefined, reservedReason: undefined, isInPool: true };
  return runAllSteps(
    planVips({
      desired: [LAYER2, ROUTED].map((ip) => ({ ip, services: ['default/web'] })),
      wanted: wantedOf([LAYER2, ROUTED], { nodeRules }),
      routeOf: (ip) => (ip === ROUTED ? route : undefined),
      withheld: [],
      host: 'h0',
      node: NODE,
      others: [],
      services: new Map(),
      ipsToProbe: () => [],
      whyModeUnknown: { v4: undefined, v6: undefined },
      endpointsSynced: true,
      areServicesListed: true,
      isAllocator: true,
      hasGossip: true,
      isBooting: false,
      isDrained: false,
      previous,
    }),
  );
}

for (const trait of TRAITS)
  test(`layer 2 and routed placement see ${trait} come and go, alone and beside another trait`, () => {
    const cluster = new Cluster({ hosts: 2 });
    const other = trait === 'isNotReady' ? 'lacksNetwork' : 'isNotReady';
    let plan: VipPlan | undefined;
    for (const traits of [[], [trait], [], [other], [other, trait], [other], [trait]]) {
      plan = planOf(rulesWith(...traits), plan);
      cluster.want(plan.electionInput);
      const expected = Object.fromEntries(traits.map((name) => [name, true]));
      assert.deepEqual(plan.hosts.rankedHostOf(plan.hosts.snapshot.self).nodeTraits, expected);
      for (const { ownership } of cluster.hosts) {
        const candidates = ownership.placementOf(LAYER2)?.groups.flatMap((group) => group.candidates);
        assert.deepEqual(candidates?.find(({ node }) => node === NODE)?.nodeTraits, expected);
      }
    }
  });

test('a Node with a fault is unhealthy, and another fault is a change', () => {
  const faulty = (fault: string) => nodeRulesOf({ faults: new Map([[NODE, fault]]) });
  assert.deepEqual(faulty('was deleted').traits.get(NODE), { isUnhealthy: true });
  assert.equal(isSameApartFromLabels(faulty('was deleted'), faulty('is not ready')), false);
  assert.equal(isSameApartFromLabels(faulty('was deleted'), NO_NODE_RULES), false);
});

test('rules that are built again are no change, so that the election decides nothing anew', () => {
  assert.ok(isSameApartFromLabels(rulesWith(...TRAITS), rulesWith(...TRAITS.toReversed())));
});
