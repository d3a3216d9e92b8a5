/** The problems that this host's ARP and NDP probes have found. Pure. */

import type { Election } from '../../election/election.ts';
import { addressesOf } from '../../election/member-addresses.ts';
import type { Peer } from '../../election/peers.ts';
import type { Nic } from '../../iface/host/nic.ts';
import { MAX_VM_FREEZE_MS } from '../../iface/probing/path-check.ts';
import type { SilentPath } from '../../iface/probing/reachability.ts';
import type { Layer2Coordinator } from '../../layer2-coordinator/layer2-coordinator.ts';
import type { Ip } from '../../lib/ip.ts';
import { MAX_LISTED, problem, problemList } from '../messages/problems/problem.ts';
import type { Problem } from '../types.ts';

/** The consequence of a host not answering probes, for each feature that probes hosts. Also reported for hosts that left gossip. */
const EFFECT_BY_FEATURE: Readonly<Record<string, string>> = {
  'dead nodes': 'new connections avoid its pods if its other addresses do not answer either',
  'nodes without lbd': 'it gets no connections to active-active VIPs',
};

export type ReachabilityState = ReturnType<Layer2Coordinator['silentVipStatus']> & {
  readonly silent: readonly SilentPath[];
  readonly nics: readonly Pick<Nic, 'ifIndex' | 'name'>[];
};

export function reachabilityProblems(election: Election, state: ReachabilityState): readonly Problem[] {
  return [
    ...hostProbeProblems(election, state),
    ...unconfirmedVipProblems(election, state),
    ...formerVipProblems(election, state),
  ];
}

function hostProbeProblems({ peers }: Election, { silent, nics }: ReachabilityState): readonly Problem[] {
  const hasAddress = (member: Peer, ip: Ip) =>
    addressesOf(member).includes(ip) || member.addresses.some((address) => address.ip === ip);
  const reportable = silent.flatMap((path) => {
    if (path.silentMs < MAX_VM_FREEZE_MS) return [];
    const member = peers.all.find((each) => hasAddress(each, path.ip));
    const effect = path.users.map((user) => EFFECT_BY_FEATURE[user]).find((text) => text !== undefined);
    return effect === undefined && (member?.state ?? 'left') === 'left' ? [] : { ...path, member, effect };
  });
  // Members that are down come last. Their problems are only symptoms, and must not displace those of live hosts from a long list.
  const isDown = (member: Peer | undefined) =>
    Number(member?.state === 'dead' || member?.state === 'suspect');
  return problemList(
    reportable.sort((one, other) => isDown(one.member) - isDown(other.member)),
    ({ ip, ifIndex, member, effect = 'this host forwards no connections to it' }) => {
      const nic = nics.find((each) => each.ifIndex === ifIndex)?.name;
      const variant = member === undefined ? 'node' : 'member';
      return problem('host-unreachable', { variant, host: member?.name ?? '', address: ip, nic, effect });
    },
  );
}

/** Reports the VIPs that fail only this host's ARP or NDP probes. A confirmed failure is reported as `address-silent` instead. */
function unconfirmedVipProblems({ ownership }: Election, { reports }: ReachabilityState): readonly Problem[] {
  return reports.flatMap(({ owner, segment, isAll, ips }) => {
    const owned = ownership.claims().ownedBy(owner).values();
    const vips = isAll
      ? owned.filter((ip) => ownership.answeringSubnets(ip, owner).includes(segment))
      : ips.values();
    const ip = vips.find((each) => ownership.silentVips.get(each) === undefined);
    return ip === undefined ? [] : problem('host-unreachable', { variant: 'vip', host: owner, address: ip });
  });
}

function formerVipProblems({ ownership }: Election, { ownVips }: ReachabilityState): readonly Problem[] {
  const moved = ownVips.filter(
    (ip) => ownership.silentVips.get(ip) === undefined && !ownership.grants().has(ip),
  );
  if (moved.length === 0) return [];
  const count = moved.length > MAX_LISTED ? moved.length - MAX_LISTED : undefined;
  return [problem('address-was-silent', { addresses: moved.slice(0, MAX_LISTED).join(', '), count })];
}
