import type { Election } from '../../../election/election.ts';
import type { NodeRules } from '../../../election/ownership/ineligibility.ts';
import type { Member } from '../../../election/types.ts';
import type { Node, NodeName } from '../../../kube/types.ts';
import { compareIps, type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';

/** Finds the nodes on which lbd is not running. Their kube-proxy serves VIPs too, so an owner that is not a node can forward to them. */

export type NodeWithoutLbd = {
  readonly name: string;
  readonly ips: readonly Ip[];
  /** The node is excluded from load balancing, and gets no connections. */
  readonly isExcluded: boolean;
  /**
   * The node gets connections only if no other can serve the VIP: its lbd has stopped, perhaps for a shutdown, or it has a low
   * priority, as control plane nodes do.
   */
  readonly isLast: boolean;
};

export type NodeFacts = {
  /** The IPs of all Nodes, which lbd remembers across a restart. */
  readonly addresses: Iterable<{ readonly name: string; readonly ip: Ip }>;
  /** Undefined until the Nodes have been listed. */
  readonly nodes: ReadonlyMap<NodeName, Node> | undefined;
  /** All gossip members, including dead ones. */
  readonly members: Iterable<Pick<Member, 'name' | 'meta' | 'state'>>;
  readonly rules: NodeRules;
};

export function nodesWithoutLbd({ addresses, nodes, members, rules }: NodeFacts): readonly NodeWithoutLbd[] {
  const running = new Set<string>();
  const ended = new Set<string>();
  for (const { name, meta, state } of members) {
    const known = state === 'left' || state === 'dead' ? ended : running;
    known.add(name).add(meta.node);
    for (const { ip } of meta.segments) known.add(ip);
  }
  // NotReady does not exclude a node, which can forward traffic while kubelet is down. The owner probes it instead.
  const isExcluded = (name: string): boolean =>
    rules.excludedNodes.has(name) || nodes?.get(name as NodeName)?.isOutOfService === true;
  const isDeleted = (name: string): boolean => nodes?.has(name as NodeName) === false;
  const found = Map.groupBy(addresses, ({ name }) => name);
  return [...found].flatMap(([name, known]) => {
    const ips = known.map(({ ip }) => ip).sort(compareIps);
    const isIn = (hosts: ReadonlySet<string>): boolean => [name, ...ips].some((each) => hosts.has(each));
    if (isIn(running) || isDeleted(name)) return [];
    const isLast = isIn(ended) || rules.yieldingNodes.has(name);
    return [{ name, ips, isExcluded: isExcluded(name), isLast }];
  });
}

/** The nodes on which gossip knows no running lbd. Empty without gossip. */
export function nodesOutsideGossip(
  election: Election | undefined,
  known: Pick<NodeFacts, 'addresses' | 'nodes'>,
): readonly NodeWithoutLbd[] {
  if (election === undefined) return [];
  const { rules } = election.ownership.inspect().eligibility;
  return nodesWithoutLbd({ ...known, members: election.swim.members().values(), rules });
}

/** The node's IP in the subnet, if it has one. */
export function addressIn({ ips }: NodeWithoutLbd, subnet: Prefix): Ip | undefined {
  return ips.find((ip) => prefixContains(subnet, ip));
}
