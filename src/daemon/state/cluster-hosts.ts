import { whyGone } from '../../election/explain.ts';
import type { Peer, Peers } from '../../election/peers.ts';
import type { Node, NodeName } from '../../kube/types.ts';
import { networkOf } from '../../lib/host-part.ts';
import { familyOf, type Prefix } from '../../lib/ip.ts';
import type { Facts } from '../../placement/facts/facts.ts';
import { isStopping, UNKNOWN_HOST_FACTS } from '../../placement/facts/health.ts';
import type { HostState } from '../../placement/types.ts';

/** A snapshot of the other gossip members, except those that have left. */
export function otherMembers(peers: Peers): readonly HostState[] {
  return peers.others.filter(hasNotLeft).map((peer) => {
    const { name, node, facts, meta } = peer;
    const isUsable = peer.liveness === 'runs';
    return {
      name,
      node,
      isUsable,
      ...(!isUsable && { whyGone: whyGone(peer, peers.keyMismatchOf(name) ?? peers.failureOf(name)?.why) }),
      isDrained: meta.drained,
      ...(isStopping(meta) && { isStopping: true }),
      isBooting: meta.isBooting === true,
      facts,
    };
  });
}

function hasNotLeft({ state }: Peer): boolean {
  return state !== 'left';
}

/** The facts that each stopped member last gossiped, such as whether it has BGP peers. */
export function factsOfStoppedMembers(peers: Peers): readonly Facts[] {
  return peers.all.flatMap(({ state, facts }) => (state === 'left' ? facts : []));
}

/**
 * The ready Nodes that may still serve VIPs although gossip reports them as down. Their lbd may be restarting or use another gossip
 * key. Or this host may be isolated: it has two or more peers and reaches none.
 */
export function possiblyServingNodes(
  peers: Peers,
  nodes: ReadonlyMap<string, Pick<Node, 'ready'>>,
): ReadonlySet<string> {
  const others = peers.others.filter(hasNotLeft);
  const down = others.filter(({ liveness }) => liveness !== 'runs');
  const isIsolated = down.length > 1 && down.length === others.length;
  const candidates = down.filter(({ name, isConfirmedDown }) => {
    const why = peers.failureOf(name)?.why ?? 'silent';
    const isRestarting = why === 'restarting' && !isConfirmedDown;
    return isRestarting || peers.keyMismatchOf(name) !== undefined || (isIsolated && why === 'silent');
  });
  return new Set(candidates.map(({ node }) => node).filter((node) => nodes.get(node)?.ready !== false));
}

export type OtherNetwork = { readonly host: string; readonly network: Prefix };

/** The IPv6 networks of the other live members; undefined just after startup, while members are still being discovered. */
export function networksOfOthers(peers: Peers): readonly OtherNetwork[] | undefined {
  if (!peers.areKnown) return undefined;
  return peers.others
    .filter(({ isConfirmedDown }) => !isConfirmedDown)
    .flatMap(({ name, meta }) =>
      meta.segments
        .filter(({ subnet }) => familyOf(subnet.network) === 'v6')
        .map(({ subnet }) => ({ host: name, network: networkOf(subnet.network) })),
    );
}

/** Without gossip, derives the other hosts from the Nodes; undefined while there are no Nodes. */
export function otherNodes(
  nodes: ReadonlyMap<NodeName, Pick<Node, 'name'>>,
  self: string,
): readonly HostState[] | undefined {
  if (nodes.size === 0) return undefined;
  const others = nodes.values().filter(({ name }) => name !== self);
  const common = { isUsable: true, isDrained: false, isBooting: false, facts: UNKNOWN_HOST_FACTS };
  return [...others.map(({ name }) => ({ ...common, name, node: name }))];
}

/** The names of the other hosts, from both the Nodes and gossip. */
export function otherHostNames(
  ownNode: string,
  nodes: ReadonlyMap<NodeName, Pick<Node, 'name'>>,
  peers: Peers,
): readonly string[] {
  return [...(otherNodes(nodes, ownNode) ?? []), ...peers.others.filter(hasNotLeft)].map(({ name }) => name);
}
