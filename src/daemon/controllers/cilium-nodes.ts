import type { Context } from './context.ts';

/**
 * Returns a function that lists the nodes where Cilium replaces kube-proxy. It learns about other nodes from gossip. All hosts must
 * agree on this list, even while a cluster migrates to Cilium node by node.
 */
export function trackCiliumNodes(context: Context, runsHere: () => boolean): () => ReadonlySet<string> {
  const { config, changes, peers } = context;
  const ownNode = config.host.node;
  const findNodes = (): ReadonlySet<string> => {
    const ciliumPeers = peers().all.filter(({ node, facts }) => node !== ownNode && facts.hasCiliumProxy);
    return new Set([...(runsHere() ? [ownNode] : []), ...ciliumPeers.map(({ node }) => node)]);
  };
  let ciliumNodes: ReadonlySet<string> = new Set();
  const update = (): void => {
    const before = ciliumNodes;
    ciliumNodes = findNodes();
    if (ciliumNodes.has(ownNode) !== before.has(ownNode)) context.onOwnMetaChange();
    else if (ciliumNodes.symmetricDifference(before).size > 0) context.onChange();
  };
  changes.onAny(['members', 'kube-proxy'], update);
  changes.on('kernel', ({ links }) => {
    if (links.present.length + links.gone.length > 0 && runsHere() !== ciliumNodes.has(ownNode)) update();
  });
  return findNodes;
}
