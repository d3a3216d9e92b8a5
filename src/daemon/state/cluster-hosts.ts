import type { Election } from '../../election/election.ts';
import { whyGone } from '../../election/explain.ts';
import { isUsable } from '../../election/ownership/eligibility.ts';
import type { HostFacts } from '../../election/ownership/ineligibility.ts';
import { isStopping, UNHEARD, type Unready, unreadyOf } from '../../election/wire/member-tags.ts';
import type { Node, NodeName } from '../../kube/types.ts';
import { networkOf } from '../../lib/host-part.ts';
import { familyOf, type Prefix } from '../../lib/ip.ts';

/** What one plan knows of the other hosts. */

export function otherMembers(election: Election, self: string): readonly HostFacts[] {
  const { swim } = election;
  const state = election.ownership.inspect();
  const others = swim
    .members()
    .values()
    .filter(({ name, state }) => name !== self && state !== 'left');
  return [
    ...others.map((member) => {
      const isThere = isUsable(member, swim.silence(member.name) !== undefined);
      return {
        name: member.name,
        node: member.meta.node,
        isUsable: isThere,
        ...(isThere ? {} : { whyGone: whyGone(state, member.name) }),
        isDrained: member.meta.drained,
        ...(isStopping(member.meta) && { isStopping: true }),
        isBooting: member.meta.isBooting === true,
        unready: unreadyOf(member.meta),
      };
    }),
  ];
}

/** The last tags of the members whose lbd was stopped. */
export function stoppedMembers({ swim }: Election): readonly Unready[] {
  return [...swim.members().values()].flatMap(({ state, meta }) => (state === 'left' ? unreadyOf(meta) : []));
}

/**
 * The nodes of members that count as gone and may still serve. Their lbd restarts while the kernel keeps the VIPs, or gossip with them is
 * refused, or there are at least two other hosts and all are silent, which points to a fault of this host. Leaves out Nodes that the API
 * server shows as not ready.
 */
export function unheardNodes(
  { swim, ownership }: Election,
  self: string,
  nodes: ReadonlyMap<string, Pick<Node, 'ready'>>,
): ReadonlySet<string> {
  const { refusal } = ownership.inspect();
  const others = [...swim.members().values()].filter(({ name, state }) => name !== self && state !== 'left');
  const gone = others.filter((member) => !isUsable(member, swim.silence(member.name) !== undefined));
  const isCutOff = gone.length > 1 && gone.length === others.length;
  const unheard = gone.filter(
    (member) =>
      (member.state === 'suspect' && swim.silence(member.name)?.why === 'restarting') ||
      refusal(member) !== undefined ||
      (isCutOff && (swim.silence(member.name)?.why ?? 'silent') === 'silent'),
  );
  return new Set(unheard.map(({ meta }) => meta.node).filter((node) => nodes.get(node)?.ready !== false));
}

/** An IPv6 network of another host. */
export type OtherNetwork = { readonly host: string; readonly network: Prefix };

/** The IPv6 networks of the other living members; undefined until this host has had time to hear of them. */
export function networksOfOthers(
  election: Election | undefined,
  self: string,
): readonly OtherNetwork[] | undefined {
  if (election?.ownership.inspect().settling.isSettled !== true) return undefined;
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

/** Without gossip, the Nodes are all that is known of other hosts; undefined while there are none. */
export function otherNodes(
  nodes: ReadonlyMap<NodeName, Pick<Node, 'name'>>,
  self: string,
): readonly HostFacts[] | undefined {
  if (nodes.size === 0) return undefined;
  const others = nodes.values().filter(({ name }) => name !== self);
  const common = { isUsable: true, isDrained: false, isBooting: false, unready: UNHEARD };
  return [...others.map(({ name }) => ({ ...common, name, node: name }))];
}

/** The names of the other hosts, by their Nodes and by gossip. */
export function otherHostNames(
  self: { readonly name: string; readonly node: string },
  nodes: ReadonlyMap<NodeName, Pick<Node, 'name'>>,
  election: Election | undefined,
): readonly string[] {
  const members = election === undefined ? [] : otherMembers(election, self.name);
  return [...(otherNodes(nodes, self.node) ?? []), ...members].map(({ name }) => name);
}
