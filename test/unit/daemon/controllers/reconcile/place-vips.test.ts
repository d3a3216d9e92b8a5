import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Reconciliation } from '../../../../../src/daemon/controllers/reconcile/allocate.ts';
import {
  type PlacementDeps,
  PlacementStage,
} from '../../../../../src/daemon/controllers/reconcile/place-vips.ts';
import { PodMoves } from '../../../../../src/daemon/state/pod-moves.ts';
import { compilePools } from '../../../../../src/ipam/pools.ts';
import { hostPrefixOf, type Ip } from '../../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { service, slice } from '../../../features/dead-nodes/cluster-view.ts';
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

/** The nodes that n1 allows for its VIP once the Service is `Local`, with a pod on n2. `before` is the policy in the plan before that. */
function nodesOnceLocal(protocol: string, before: 'Cluster' | undefined) {
  const deps = standInDeps(configWith({ name: 'h1', node: 'n1' }, []));
  const withPolicy = (externalTrafficPolicy: string) =>
    service('log', { externalTrafficPolicy, healthCheckNodePort: 30_000, ports: [{ port: 514, protocol }] });
  let current = withPolicy(before ?? 'Local');
  const slices = new Map([['default/log', slice('log', { '10.1.0.1': 'n2' })]]);
  const stage = new PlacementStage(
    {
      ...deps,
      now: () => instant(0),
      cluster: {
        ...deps.cluster,
        services: () => new Map([[current.key, current]]),
        endpointSlices: () => slices,
      },
      layer2Driver: { ...deps.layer2Driver, state: () => 'held' },
      podMoves: new PodMoves('n1'),
    },
    () => compilePools([]),
  );
  const reconciliation = {
    plan: { desired: [{ ip: VIP, services: [current.key] }] },
  } as unknown as Reconciliation;
  runAllSteps(stage.placeVips(reconciliation));
  current = withPolicy('Local');
  return runAllSteps(stage.placeVips(reconciliation))?.wanted.addresses.get(VIP)?.nodes;
}

test('an owner without a pod waits for the new rules only if a UDP Service has just become Local', () => {
  assert.deepEqual(nodesOnceLocal('UDP', 'Cluster'), new Set(['n1', 'n2']));
  assert.deepEqual(nodesOnceLocal('TCP', 'Cluster'), new Set(['n2']));
  assert.deepEqual(nodesOnceLocal('UDP', undefined), new Set(['n2']));
});
