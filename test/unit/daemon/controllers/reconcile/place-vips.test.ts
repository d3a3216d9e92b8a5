import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Reconciliation } from '../../../../../src/daemon/controllers/reconcile/allocate.ts';
import {
  type PlacementDeps,
  PlacementStage,
} from '../../../../../src/daemon/controllers/reconcile/place-vips.ts';
import { compilePools } from '../../../../../src/ipam/pools.ts';
import { hostPrefixOf, type Ip } from '../../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { configWith, standInDeps } from '../../support/reconciler-deps.ts';

const VIP = '198.51.100.1' as Ip;

/** Where a drained host without gossip places a routed VIP while it has no Nodes. */
function placementWithoutNodes(wasOnlyNode: boolean, cluster: Partial<PlacementDeps['cluster']> = {}) {
  const deps = standInDeps(configWith({ name: 'h1', node: 'n1' }, []));
  const stage = new PlacementStage(
    {
      ...deps,
      now: () => instant(0),
      cluster: {
        ...deps.cluster,
        endpointsSynced: () => false,
        areNodesListedOrDenied: () => false,
        ...cluster,
      },
      hostAddresses: { ...deps.hostAddresses, wasOnlyNode },
      routed: { presentVips: () => new Set([VIP]) },
      vipModes: {
        isRouted: () => true,
        generation: 0,
        classify: (inputs) => ({
          ...deps.vipModes.classify(inputs),
          isDrained: true,
          routeOf: (ip) => ({
            route: hostPrefixOf(ip),
            isInPool: true,
            reason: undefined,
            reservedReason: undefined,
          }),
        }),
      },
    },
    () => compilePools([]),
  );
  const reconciliation = { plan: { desired: [{ ip: VIP, services: [] }] } } as unknown as Reconciliation;
  return runAllSteps(stage.placeVips(reconciliation))?.addresses[0]?.placement;
}

test('a drained host that had the only Node keeps its routed VIP until the API server lists the Nodes', () => {
  assert.equal(placementWithoutNodes(true), 'here');
});

test('a drained host withdraws its routed VIP if there were other Nodes, or if it will never see the Nodes', () => {
  assert.equal(placementWithoutNodes(false), 'elsewhere');
  assert.equal(placementWithoutNodes(true, { areNodesListedOrDenied: () => true }), 'elsewhere');
  assert.equal(placementWithoutNodes(true, { hasKubeconfig: false }), 'elsewhere');
});
