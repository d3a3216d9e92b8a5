/** The status and problems of VIP networks. Pure. */

import { isUsableLink, linkOf } from '../../election/attachments.ts';
import type { Election } from '../../election/election.ts';
import type { NetworkReport } from '../../layer2-coordinator/network-check.ts';
import { problem } from '../messages/problems/problem.ts';
import type { ElectionOverview, NetworkStatus, Problem } from '../types.ts';

const TOO_MANY_TEXT =
  'its gossip metadata has no room for more networks: merge pools, or give them the same subnets';

export function networkStatuses(
  election: Election,
  reports: readonly NetworkReport[],
): readonly NetworkStatus[] {
  const { areKnown, all } = election.peers;
  return reports.map(({ network, state, peers, isGatewaySilent, areMembersSilent }) => {
    const { id, name, family, gateway, nic, whyNoNic } = network;
    const isGossiped = election.linkOn(id) !== undefined;
    const isOnNoHost =
      areKnown &&
      // A subnet that overlaps the pods or Services has its own problem.
      network.conflict === undefined &&
      !all.some(({ meta }) => linkOf(meta, id) !== undefined);
    return {
      name,
      family,
      gateway,
      interface: nic?.name,
      reason: isGossiped ? undefined : (whyNoNic ?? TOO_MANY_TEXT),
      state: isGossiped ? state : 'absent',
      silent: [
        ...(isGatewaySilent ? (['gateway'] as const) : []),
        ...(areMembersSilent ? (['members'] as const) : []),
      ],
      members: peers.map((peer) => ({ name: peer.name, state: peer.link.state })),
      ...(isOnNoHost && { isOnNoHost }),
    };
  });
}

export function networkProblems(
  network: NetworkStatus,
  { name: host }: Pick<ElectionOverview, 'name'>,
): readonly Problem[] {
  const { name, members, isOnNoHost, reason = '' } = network;
  if (isOnNoHost) return [problem('network-missing', { network: name, reason })];
  const ofMembers = members.flatMap(({ name: member, state }) => {
    if (isUsableLink({ state })) return [];
    const variant = state === 'down' ? 'member-down' : 'member-unreachable';
    return problem('network-unreachable', { variant, host: member, network: name });
  });
  return [...ownProblems(network, host), ...ofMembers];
}

function ownProblems(network: NetworkStatus, host: string): readonly Problem[] {
  const { name, state, interface: nic, gateway, silent, members, reason = '' } = network;
  const subjects = { host, network: name };
  // A host without the interface, such as a control plane node, is not meant to serve the network.
  if (nic === undefined) return [];
  if (state === 'absent') return [problem('network-unreachable', { variant: state, ...subjects, reason })];
  if (state === 'down') return [problem('network-unreachable', { variant: state, ...subjects, nic })];
  const othersReachGateway = members.some((member) => member.state === 'gateway');
  if (state === 'unreachable')
    return gateway !== undefined && othersReachGateway
      ? [problem('network-unreachable', { variant: 'no-gateway', ...subjects, nic, gateway })]
      : [problem('network-unreachable', { variant: 'no-hosts', ...subjects, nic })];
  if (silent.includes('gateway') && !othersReachGateway)
    return [problem('network-silent', { variant: 'gateway', network: name, nic, gateway: gateway ?? '' })];
  if (state !== 'silent' || !silent.includes('members') || gateway !== undefined) return [];
  return [problem('network-silent', { variant: 'hosts', network: name, nic })];
}
