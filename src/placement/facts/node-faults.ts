/** A host that has lost the API server does not see that its own Node has become unhealthy. So the allocator gossips that. */

import { NODE_FAULTS, nodeFaultOf } from '../../lib/text/node-faults.ts';
import type { Facts } from './facts.ts';

/** The entries of the fact `nodeFaults`, for the live hosts. `reasons` has the text of each unhealthy Node's fault. */
export function nodeFaultSubjects(
  reasons: ReadonlyMap<string, string>,
  hosts: readonly { readonly node: string; readonly isUsable: boolean }[] = [],
): readonly string[] {
  return hosts.flatMap(({ node, isUsable }) =>
    isUsable && reasons.has(node) ? `${node} ${nodeFaultOf(reasons.get(node))}` : [],
  );
}

/** The text of the fault that one of the members gossips for this Node. */
export function reportedNodeFault(
  node: string,
  members: Iterable<{ readonly facts: Facts }>,
): string | undefined {
  const sets = [...members].flatMap(({ facts }) => facts.nodeFaults ?? []);
  return Object.entries(NODE_FAULTS).find(([fault]) => sets.some((set) => set.has(`${node} ${fault}`)))?.[1];
}
