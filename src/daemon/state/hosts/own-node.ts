import type { Node, NodeName } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { closestMatch } from '../../../lib/text/suggest.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { Problem } from '../../types.ts';

export type OwnNodeState = {
  /** The name of this host's Node (`host.node` in the configuration). */
  readonly name: string;
  /** All Nodes of the cluster; undefined while lbd does not know them. */
  readonly nodes: ReadonlyMap<NodeName, Node> | undefined;
  readonly hadNode: boolean;
  /** Why the Node counts as unhealthy, such as `is not ready`; undefined if it is healthy. */
  readonly unhealthyReason: string | undefined;
  readonly ownIps: Pick<ReadonlySet<Ip>, 'has'>;
};

/** Describes what is wrong with this host's Node; undefined if nothing is. Pure. */
export function ownNodeProblem(state: OwnNodeState): Problem | undefined {
  const { name, nodes, hadNode, unhealthyReason, ownIps } = state;
  const isMissing = nodes !== undefined && !nodes.has(name as NodeName);
  // Do not report a missing Node in a cluster that has no Nodes yet: it is still being set up.
  const isReported = isMissing && (nodes.size > 0 || hadNode);
  const consequence = unhealthyReason && 'this host leaves its VIPs to hosts with a healthy Node';
  if (isReported && hadNode) return problem('node-problem', { variant: 'deleted', node: name, consequence });
  if (isReported) return missingNodeProblem(name, nodes.values(), ownIps, consequence);
  if (unhealthyReason === undefined) return undefined;
  return problem('node-problem', { variant: 'unhealthy', node: name, reason: unhealthyReason, consequence });
}

/** The problem for a `host.node` that matches no Node. Suggests the Node that was most likely meant. Pure. */
export function missingNodeProblem(
  name: string,
  nodes: Iterable<Pick<Node, 'name' | 'internalIps'>>,
  ownIps: Pick<ReadonlySet<Ip>, 'has'>,
  consequence?: string,
): Problem {
  const suggestion = nearestNode(name, [...nodes], ownIps);
  return suggestion === undefined
    ? problem('node-problem', { variant: 'missing', node: name, consequence })
    : problem('node-problem', { variant: 'misnamed', node: name, suggestion, consequence });
}

/** Guesses this host's Node: by a matching IP, else by the name up to the first dot, else by a similar spelling. */
function nearestNode(
  name: string,
  nodes: readonly Pick<Node, 'name' | 'internalIps'>[],
  ownIps: Pick<ReadonlySet<Ip>, 'has'>,
): string | undefined {
  const byAddress = nodes.find(({ internalIps }) => internalIps.some((ip) => ownIps.has(ip)));
  if (byAddress !== undefined) return byAddress.name;
  const byFirstLabel = nodes.find((other) => firstLabel(other.name) === firstLabel(name));
  if (byFirstLabel !== undefined) return byFirstLabel.name;
  // A Node with addresses that are not this host's is another machine, even if its name is similar.
  const candidates = nodes.flatMap((node) => (node.internalIps.length === 0 ? [node.name] : []));
  return closestMatch(name, candidates);
}

function firstLabel(name: string): string {
  return name.split('.', 1).join();
}
