import type { Election } from '../../election/election.ts';
import { whyGone } from '../../election/explain.ts';
import type { Facts } from '../../election/facts/facts.ts';
import { isStopping, UNKNOWN_HOST_FACTS } from '../../election/facts/health.ts';
import { isUsable } from '../../election/ownership/eligibility.ts';
import type { HostState } from '../../election/ownership/ineligibility.ts';
import type { Node, NodeName } from '../../kube/types.ts';
import { networkOf } from '../../lib/host-part.ts';
import { familyOf, type Prefix } from '../../lib/ip.ts';

/** A snapshot of the other gossip members, except those that have left. */

export function otherMembers(election: Election, self: string): readonly HostState[] {
  const { swim } = election;
  const state = election.ownership.inspect();
  const others = [...swim.members().values()].filter(({ name, state }) => name !== self && state !== 'left');
  return others.map((member) => {
    const isUp = isUsable(member, swim.failure(member.name) !== undefined);
    return {
      name: member.name,
      node: member.meta.node,
      isUsable: isUp,
      ...(isUp ? {} : { whyGone: whyGone(state, member.name) }),
      isDrained: member.meta.drained,
      ...(isStopping(member.meta) && { isStopping: true }),
      isBooting: member.meta.isBooting === true,
      facts: member.meta.facts,
    };
  });
}

/** The facts that each stopped member last gossiped, such as whether it has BGP peers. */
export function factsOfStoppedMembers({ swim }: Election): readonly Facts[] {
  return [...swim.members().values()].flatMap(({ state, meta }) => (state === 'left' ? meta.facts : []));
}

/**
 * The ready Nodes that may still serve VIPs although gossip reports them as down. Their lbd may be restarting or use another gossip
 * key. Or this host may be isolated: it has two or more peers and reaches none.
 */
export function possiblyServingNodes(
  { swim, ownership }: Election,
  self: string,
  nodes: ReadonlyMap<string, Pick<Node, 'ready'>>,
): ReadonlySet<string> {
  const { keyMismatchOf } = ownership.inspect();
  const others = [...swim.members().values()].filter(({ name, state }) => name !== self && state !== 'left');
  const downMembers = others.filter((member) => !isUsable(member, swim.failure(member.name) !== undefined));
  const isIsolated = downMembers.length > 1 && downMembers.length === others.length;
  const candidates = downMembers.filter(
    (member) =>
      (member.state === 'suspect' && swim.failure(member.name)?.why === 'restarting') ||
      keyMismatchOf(member) !== undefined ||
      (isIsolated && (swim.failure(member.name)?.why ?? 'silent') === 'silent'),
  );
  return new Set(candidates.map(({ meta }) => meta.node).filter((node) => nodes.get(node)?.ready !== false));
}

export type OtherNetwork = { readonly host: string; readonly network: Prefix };

/** The IPv6 networks of the other live members; undefined just after startup, while members are still being discovered. */
export function networksOfOthers(
  election: Election | undefined,
  self: string,
): readonly OtherNetwork[] | undefined {
  if (election?.ownership.inspect().holdDown.isStartupOver !== true) return undefined;
  const others = election.swim.members().values();
  return others
    .filter(({ name, state }) => name !== self && (state === 'alive' || state === 'suspect'))
    .flatMap(({ name, meta }) =>
      meta.segments
        .filter(({ subnet }) => familyOf(subnet.network) === 'v6')
        .map(({ subnet }) => ({ host: name, network: networkOf(subnet.network) })),
    )
    .toArray();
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
  self: { readonly name: string; readonly node: string },
  nodes: ReadonlyMap<NodeName, Pick<Node, 'name'>>,
  election: Election | undefined,
): readonly string[] {
  const members = election === undefined ? [] : otherMembers(election, self.name);
  return [...(otherNodes(nodes, self.node) ?? []), ...members].map(({ name }) => name);
}
