/** Builds the status ConfigMap with the allocator's own code, for an API server without lbd. */

import { entriesOf } from '../../src/daemon/status/cluster/entries.ts';
import type { ClusterState } from '../../src/daemon/status/cluster/types.ts';
import { runAllSteps } from '../../src/lib/steps.ts';

const LIFETIME_MS = 180_000;

export const EMPTY_STATE: ClusterState = {
  allocator: 'node1',
  kubernetes: { compat: [] },
  problems: [],
  hosts: ['node1', 'node2'].map((name) => ({ name, node: name, state: 'alive', health: 'ok', problems: [] })),
  nodesWithoutLbd: [],
  rejectedConfigs: [],
  pools: [],
  bgpSessions: [],
  pending: [],
  vips: [],
};

export function statusConfigMap(state: ClusterState, { ageMs = 0, namespace = 'kube-system' } = {}) {
  const timeIn = (ms: number) => new Date(Date.now() + ms).toISOString().replace(/\.\d+/, '');
  const data = runAllSteps(
    entriesOf(state, { updatedAt: timeIn(-ageMs), staleAt: timeIn(LIFETIME_MS - ageMs) }),
  );
  return { apiVersion: 'v1', kind: 'ConfigMap', metadata: { namespace, name: 'lbd-status' }, data };
}
