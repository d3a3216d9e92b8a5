import type { Election } from '../../../election/election.ts';
import type { NodeRules } from '../../../election/ownership/ineligibility.ts';
import type { Member } from '../../../election/types.ts';
import type { Node, NodeName } from '../../../kube/types.ts';
import { compareIps, type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';

/**
 * The nodes of the cluster on which no lbd runs. kube-proxy serves the addresses of Services there, too, so a host that is no node itself can
 * pass connections on to them. Pure.
 */

export type NodeWithoutLbd = {
  readonly name: string;
  readonly ips: readonly Ip[];
  /** It gets no connections. */
  readonly isExcluded: boolean;
  /**
   * It gets only connections to addresses that no other host or node can serve: lbd has ended there, maybe because the node goes down, or it
   * yields, as control plane nodes do.
   */
  readonly isLast: boolean;
};

export type NodeFacts = {
  /** The addresses of all Nodes, which lbd remembers over a restart. */
  readonly addresses: Iterable<{ readonly name: string; readonly ip: Ip }>;
  /** Undefined until the API server has listed them. */
  readonly nodes: ReadonlyMap<NodeName, Node> | undefined;
  /** All that gossip knows, dead ones as well. */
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
  // A node that is not ready can forward traffic while kubelet is down. Whether it is there, the owner asks the node itself.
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

/** The nodes on which the election knows no running lbd. Empty without gossip. */
export function nodesOutsideGossip(
  election: Election | undefined,
  known: Pick<NodeFacts, 'addresses' | 'nodes'>,
): readonly NodeWithoutLbd[] {
  if (election === undefined) return [];
  const { rules } = election.ownership.inspect().eligibility;
  return nodesWithoutLbd({ ...known, members: election.swim.members().values(), rules });
}

/** The address by which the node is reached in the subnet. */
export function addressIn({ ips }: NodeWithoutLbd, subnet: Prefix): Ip | undefined {
  return ips.find((ip) => prefixContains(subnet, ip));
}
