/** Finds the endpoints that Kubernetes reports as ready although gossip cannot reach their node. Pure. */

import type { Peer } from '../../election/peers.ts';
import type { EndpointSlice, ServiceKey } from '../../kube/types.ts';
import type { ServiceTraffic } from '../types.ts';

export function unreachableEndpoints(
  service: ServiceKey,
  slices: Iterable<EndpointSlice>,
  peers: readonly Peer[],
): Pick<ServiceTraffic, 'unreachable'> {
  const nodes = unreachableNodes(peers);
  const counts = new Map<string, number>();
  for (const slice of nodes.size === 0 ? [] : slices) {
    if (slice.service !== service) continue;
    for (const { node, ready, count = 1 } of slice.endpoints)
      if (ready && node !== undefined && nodes.has(node)) counts.set(node, (counts.get(node) ?? 0) + count);
  }
  if (counts.size === 0) return {};
  return { unreachable: [...counts.keys()].sort().map((node) => ({ node, ready: counts.get(node) ?? 0 })) };
}

/** The Nodes that gossip cannot reach. Excludes those where only lbd has stopped, or where a renamed lbd is running. */
function unreachableNodes(peers: readonly Peer[]): ReadonlySet<string> {
  const [silent, alive] = [new Set<string>(), new Set<string>()];
  for (const { node, liveness } of peers) {
    if (liveness === 'runs') alive.add(node);
    if (liveness === 'silent') silent.add(node);
  }
  return silent.difference(alive);
}
