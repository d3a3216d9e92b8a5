/**
 * Finds the nodes on which lbd is not running. Their kube-proxy serves VIPs too, so an owner that is not a node can forward to them.
 *
 * An owner that is a node does not use them, because they can neither test whether their replies reach clients, nor forward packets in a
 * search. The owner itself checks that they answer, because its packets have to reach them. It gossips the result, so that the next owner
 * begins with the same shares.
 */

import type { ElectionView } from '../../election/election-view.ts';
import type { Peer } from '../../election/peers.ts';
import type { Node, NodeName } from '../../kube/types.ts';
import { compareIps, type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import { traitsOf } from '../../placement/node-rules.ts';
import type { NodeRules } from '../../placement/types.ts';

export type NodeWithoutLbd = {
  readonly name: string;
  readonly ips: readonly Ip[];
  /** The node is excluded from load balancing, and gets no connections. */
  readonly isExcluded: boolean;
  /** Whether the node gets traffic only if no other can. Set if its lbd has stopped, as in a shutdown, or if it has low priority. */
  readonly isLastResort: boolean;
};

export type NodeInputs = {
  /** The IPs of all Nodes, which lbd remembers across a restart. */
  readonly addresses: Iterable<{ readonly name: string; readonly ip: Ip }>;
  /** The cluster's Nodes. Undefined until the API server has listed them. */
  readonly nodes: ReadonlyMap<NodeName, Node> | undefined;
  /** All gossip members, including dead ones. */
  readonly members: Iterable<Pick<Peer, 'name' | 'meta' | 'isConfirmedDown'>>;
  readonly rules: NodeRules;
};

export function nodesWithoutLbd({ addresses, nodes, members, rules }: NodeInputs): readonly NodeWithoutLbd[] {
  const running = new Set<string>();
  const stopped = new Set<string>();
  for (const { name, meta, isConfirmedDown } of members) {
    const entries = isConfirmedDown ? stopped : running;
    entries.add(name).add(meta.node);
    for (const { ip } of meta.segments) entries.add(ip);
  }
  // A NotReady node is not excluded, because it can forward traffic while kubelet is down. The VIP's owner probes it instead.
  const isExcluded = (name: string): boolean =>
    traitsOf(rules, name).isExcluded || nodes?.get(name as NodeName)?.isOutOfService === true;
  const isDeleted = (name: string): boolean => nodes?.has(name as NodeName) === false;
  const byName = Map.groupBy(addresses, ({ name }) => name);
  return [...byName].flatMap(([name, entries]) => {
    const ips = entries.map(({ ip }) => ip).sort(compareIps);
    const isIn = (hosts: ReadonlySet<string>): boolean => [name, ...ips].some((each) => hosts.has(each));
    if (isIn(running) || isDeleted(name)) return [];
    const isLastResort = isIn(stopped) || traitsOf(rules, name).isUnhealthy === true;
    return [{ name, ips, isExcluded: isExcluded(name), isLastResort }];
  });
}

/** The nodes on which gossip knows no running lbd. Empty without gossip. */
export function nodesOutsideGossip(
  election: ElectionView | undefined,
  inputs: Pick<NodeInputs, 'addresses' | 'nodes'>,
): readonly NodeWithoutLbd[] {
  if (election === undefined) return [];
  return nodesWithoutLbd({ ...inputs, members: election.peers.all, rules: election.ownership.nodeRules });
}

export function addressIn({ ips }: NodeWithoutLbd, subnet: Prefix): Ip | undefined {
  return ips.find((ip) => prefixContains(subnet, ip));
}
