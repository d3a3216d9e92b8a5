/** The status and problems of VIP networks. Pure. */

import { isUsableLink, linkOf } from '../../election/attachments.ts';
import type { Election } from '../../election/election.ts';
import type { NetworkReport } from '../../layer2-coordinator/network-check.ts';
import { problem } from '../messages/problem.ts';
import type { ElectionOverview, NetworkStatus, Problem } from '../types.ts';

const TOO_MANY_TEXT =
  'its gossip metadata has no room for more networks: merge pools, or give them the same subnets';

export function networkStatuses(
  { swim, ownership }: Election,
  reports: readonly NetworkReport[],
): readonly NetworkStatus[] {
  const { meta, holdDown } = ownership.inspect();
  return reports.map(({ network, state, peers, isGatewaySilent, areMembersSilent }) => {
    const { id, name, family, gateway, nic, whyNoNic } = network;
    const isGossiped = linkOf(meta, id) !== undefined;
    const isOnNoHost =
      holdDown.isStartupOver &&
      // A subnet that overlaps the pods or Services has its own problem.
      network.conflict === undefined &&
      !swim
        .members()
        .values()
        .some((member) => linkOf(member.meta, id) !== undefined);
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
  const { name, members, isOnNoHost, reason } = network;
  if (isOnNoHost)
    return [problem('network-missing', `no host has an interface for ${name}: ${reason}`, { network: name })];
  const ofMembers = members.flatMap(({ name: member, state }) => {
    if (isUsableLink({ state })) return [];
    const cause = state === 'down' ? 'its interface is down' : 'it cannot reach that network';
    return problem('network-unreachable', `${member} serves no VIPs of ${name}: ${cause}`, {
      host: member,
      network: name,
    });
  });
  return [...ownProblems(network, host), ...ofMembers];
}

function ownProblems(network: NetworkStatus, host: string): readonly Problem[] {
  const { name, state, interface: nic, gateway, silent, members, reason } = network;
  const subjects = { host, network: name };
  const unserved = (cause: string | undefined) => [
    problem('network-unreachable', `this host serves no VIPs of ${name}: ${cause}`, subjects),
  ];
  // A host without the interface, such as a control plane node, is not meant to serve the network.
  if (nic === undefined) return [];
  if (state === 'absent') return unserved(reason);
  if (state === 'down') return unserved(`${nic} is down`);
  if (state === 'unreachable') {
    const reachesGateway = gateway !== undefined && members.some((member) => member.state === 'gateway');
    const target = reachesGateway
      ? `the gateway ${gateway} answers other hosts, but not this one`
      : 'the other hosts reach each other, but not this one';
    return unserved(`${target} on ${nic}; check the cable, the switch port and its VLANs`);
  }
  if (silent.includes('gateway') && !members.some((member) => member.state === 'gateway'))
    return [
      problem('network-silent', `the gateway ${gateway} of ${name} answers no host's probes on ${nic}`, {
        network: name,
      }),
    ];
  if (state !== 'silent' || !silent.includes('members') || gateway !== undefined) return [];
  const text = `no other host answers on ${nic}, and without a gateway for ${name} lbd cannot tell whose link has failed`;
  return [problem('network-silent', text, { network: name })];
}
