/** Derives the traits and faults of the Nodes from their objects and the configuration. Pure. */

import type { Node, NodeName, RememberedNode } from '../../kube/types.ts';
import { NODE_FAULTS } from '../../lib/text/node-faults.ts';
import type { NodesByTrait } from '../../placement/node-rules.ts';

export type NodesInput = {
  readonly nodes: ReadonlyMap<NodeName, Node>;
  readonly rememberedNodes?: readonly RememberedNode[];
  /** Whether to exclude Nodes labelled `exclude-from-external-load-balancers`. `last`: use them only as a last resort. */
  readonly excludeLabelled: boolean | 'last';
  /** The same for Nodes that are `NetworkUnavailable`. `last` spares hosts whose forwarding is proven. */
  readonly excludeNetworkUnavailable: boolean | 'last';
  /** Unhealthy Nodes, each with the reason. They serve a VIP only if no other Node can. */
  readonly unhealthyNodes: ReadonlyMap<string, string>;
};

export function nodesByTrait(input: NodesInput): NodesByTrait {
  const { nodes, excludeLabelled, excludeNetworkUnavailable, unhealthyNodes } = input;
  const known = knownNodes(input);
  const deleted = unhealthyNodes.keys().filter((name) => !nodes.has(name as NodeName));
  return {
    isExcluded: namesOf(
      known,
      (node) =>
        (excludeLabelled === true && node.isExcluded) ||
        (excludeNetworkUnavailable === true && node.networkUnavailable && !wasNetworkDown(node)),
    ),
    isNotReady: [...namesOf(nodes.values(), (node) => !node.ready), ...deleted],
    lacksNetwork: namesOf(known, (node) => excludeNetworkUnavailable === 'last' && node.networkUnavailable),
  };
}

/** `unhealthyNodes`, and the Nodes that the configuration makes a last resort. */
export function nodeFaults(input: NodesInput): ReadonlyMap<string, string> {
  const labelled =
    input.excludeLabelled === 'last' ? knownNodes(input).filter((node) => node.isExcluded) : [];
  const staleUnavailable =
    input.excludeNetworkUnavailable === true ? input.rememberedNodes?.filter(wasNetworkDown) : undefined;
  return new Map([
    ...labelled.map(({ name }) => [name, NODE_FAULTS.labelled] as const),
    ...(staleUnavailable ?? []).map(({ name }) => [name, NODE_FAULTS['no-network']] as const),
    ...input.unhealthyNodes,
  ]);
}

type KnownNode = Omit<RememberedNode, 'state'> & Partial<Pick<RememberedNode, 'state'>>;

function knownNodes({ nodes, rememberedNodes = [] }: NodesInput): readonly KnownNode[] {
  return [...nodes.values(), ...rememberedNodes];
}

function namesOf<Each extends KnownNode>(nodes: Iterable<Each>, test: (node: Each) => boolean): string[] {
  const names: string[] = [];
  for (const node of nodes) if (test(node)) names.push(node.name);
  return names;
}

/**
 * Whether the Node was `NetworkUnavailable` in an earlier run, and its current state is unknown. Calico sets that condition at
 * shutdown. After a boot without the API server, the stale condition must not exclude all hosts (safety rule 7).
 */
function wasNetworkDown({ state, networkUnavailable }: KnownNode): boolean {
  return networkUnavailable && state === 'unlisted';
}
