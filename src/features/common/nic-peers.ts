import type { Peer } from '../../election/peers.ts';
import type { Segment } from '../../election/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { IfIndex } from '../../iface/types.ts';
import { type Family, familyOf, type Ip, prefixContains } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';

/** The other hosts in the subnets of one NIC: the IP of each, by host name. */
export type NicPeers = { readonly ifIndex: IfIndex; readonly ipByHost: ReadonlyMap<string, Ip> };

/** A member's addresses, also on NICs without gossip. */
export function addressesOf({ addresses, meta }: Peer): readonly Pick<Segment, 'ip' | 'mac'>[] {
  return [...addresses, ...(meta.others ?? [])];
}

/** Finds the members on each NIC that has any. The NIC need not be one on which the hosts gossip. */
export function* peersByNic(
  { nics, ownAddresses }: Pick<HostView, 'nics' | 'ownAddresses'>,
  members: Iterable<Peer>,
  family: Family,
): Steps<readonly NicPeers[]> {
  const peers = nics.map(({ ifIndex, subnets }) => ({ ifIndex, subnets, ipByHost: new Map<string, Ip>() }));
  const withSubnets = peers.filter(({ subnets }) => subnets.length > 0);
  yield* eachInSteps(members, (member) => {
    // This skips this host itself, and addresses that every host has, such as that of docker0.
    const ips = addressesOf(member)
      .map(({ ip }) => ip)
      .filter((ip) => familyOf(ip) === family && !ownAddresses.has(ip));
    for (const { subnets, ipByHost } of withSubnets) {
      const ip = ips.find((each) => subnets.some((subnet) => prefixContains(subnet, each)));
      if (ip !== undefined) ipByHost.set(member.name, ip);
    }
  });
  return peers.filter(({ ipByHost }) => ipByHost.size > 0);
}
