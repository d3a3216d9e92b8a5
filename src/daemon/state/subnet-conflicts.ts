/** Finds the `subnets` of layer 2 pools that overlap a network of the pods, the Services or a host. Pure. */

import { type HostView, nicsWithDefaultRoute } from '../../iface/host/nic-selection.ts';
import type { VipNetwork } from '../../iface/host/vip-networks.ts';
import type { KernelRoute } from '../../iface/types.ts';
import {
  familyOf,
  formatPrefix,
  type Ip,
  type IpRange,
  ipToNumber,
  isInRanges,
  isSamePrefix,
  type Prefix,
  prefixesOverlap,
  prefixRange,
} from '../../lib/ip.ts';

/** A host, as far as gossip or its Node shows it. `ips` are the addresses at which the cluster reaches it. */
export type OtherHost = {
  readonly name: string;
  readonly subnets: readonly Prefix[];
  readonly ips: readonly Ip[];
};

/** A network that a subnet must not overlap, with its description for messages. */
export type ClusterNetwork = { readonly prefix: Prefix; readonly why: string };

export type SubnetConflict = { readonly network: VipNetwork; readonly text: string };

export type ConflictSources = {
  readonly host: HostView;
  readonly routes: readonly KernelRoute[];
  readonly clusterNetworks: readonly ClusterNetwork[];
  /** The other members, and all Nodes. */
  readonly otherHosts: readonly OtherHost[];
  /** The ranges of all pools. A Node that lists an address in them has mistaken a VIP for its own, which is another problem. */
  readonly poolRanges: readonly IpRange[];
};

/** An address of another host, also as a number, because there may be thousands to compare. */
type HostIp = { readonly name: string; readonly ip: Ip; readonly value: bigint };

export function subnetConflicts({
  host,
  routes,
  clusterNetworks,
  otherHosts,
  poolRanges,
}: ConflictSources): readonly SubnetConflict[] {
  const hostIps = otherHosts.flatMap(({ name, ips }) =>
    ips.map((ip) => ({ name, ip, value: ipToNumber(ip) })),
  );
  // Most hosts have the same subnets, so compare each only once.
  const otherSubnets = new Map<string, { readonly name: string; readonly prefix: Prefix }>();
  for (const { name, subnets } of otherHosts.toReversed())
    for (const prefix of subnets) otherSubnets.set(formatPrefix(prefix), { name, prefix });
  return (host.vipNetworks ?? []).flatMap((network) => {
    const { subnet, nic } = network;
    if (subnet === undefined) return [];
    // Some hosts may have an address on the VIP network, so an equal subnet alone is no conflict.
    const other = otherSubnets
      .values()
      .find(({ prefix }) => !isSamePrefix(prefix, subnet) && prefixesOverlap(prefix, subnet));
    const text =
      clusterOverlap(subnet, clusterNetworks) ??
      (nic === undefined ? ownOverlap(subnet, host) : undefined) ??
      (other &&
        `${network.name} overlaps ${formatPrefix(other.prefix)}, a subnet of the host ${other.name}`) ??
      mainSubnetText(subnet, host, routes) ??
      containedHost(subnet, hostIps, poolRanges);
    return text === undefined ? [] : [{ network, text }];
  });
}

export function clusterOverlap(
  subnet: Prefix,
  clusterNetworks: readonly ClusterNetwork[],
): string | undefined {
  const other = clusterNetworks.find(({ prefix }) => prefixesOverlap(prefix, subnet));
  return other && `${formatPrefix(subnet)} overlaps ${formatPrefix(other.prefix)}, ${other.why}`;
}

function ownOverlap(subnet: Prefix, { nics, unusable = [] }: HostView): string | undefined {
  for (const { name, subnets } of [...nics, ...unusable]) {
    const own = subnets.find((each) => prefixesOverlap(each, subnet));
    if (own !== undefined)
      return `${formatPrefix(subnet)} overlaps this host's ${formatPrefix(own)} on ${name}`;
  }
  return undefined;
}

/** Reports a subnet of the NIC with the default route. IPv4 decides, as a router on a VIP network may advertise an IPv6 one. */
function mainSubnetText(
  subnet: Prefix,
  { nics }: HostView,
  routes: readonly KernelRoute[],
): string | undefined {
  const ofV4 = nicsWithDefaultRoute('v4', nics, routes);
  const mainNics = ofV4.size > 0 ? ofV4 : nicsWithDefaultRoute('v6', nics, routes);
  const nic = nics.find(
    ({ ifIndex, subnets }) => mainNics.has(ifIndex) && subnets.some((own) => isSamePrefix(own, subnet)),
  );
  return (
    nic && `${formatPrefix(subnet)} is this host's own subnet on ${nic.name}, where a pool needs no subnets`
  );
}

/** Reports a subnet that contains the address at which the cluster reaches a host. */
function containedHost(
  subnet: Prefix,
  hostIps: readonly HostIp[],
  poolRanges: readonly IpRange[],
): string | undefined {
  const [first, last] = [ipToNumber(subnet.network), ipToNumber(prefixRange(subnet).last)];
  const entry = hostIps.find(
    ({ ip, value }) =>
      value >= first &&
      value <= last &&
      familyOf(ip) === familyOf(subnet.network) &&
      !isInRanges(ip, poolRanges),
  );
  return entry && `${formatPrefix(subnet)} contains ${entry.ip}, the address of the host ${entry.name}`;
}
