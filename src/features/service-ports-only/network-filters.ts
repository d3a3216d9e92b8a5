/** Decides what the host hides on its VIP networks. It depends only on the host and the configuration, not on who owns a VIP. */

import type { PoolConfig } from '../../config/types.ts';
import { problem } from '../../daemon/messages/problems/problem.ts';
import type { Problem } from '../../daemon/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { type VipNetwork, vipNetworkOf } from '../../iface/host/vip-networks.ts';
import type { IfIndex, KernelAddress, Link } from '../../iface/types.ts';
import {
  familyOf,
  type Ip,
  type IpRange,
  isInRanges,
  LINK_LOCAL,
  type Prefix,
  prefixContains,
  unusableReason,
} from '../../lib/ip.ts';

/** A NIC that the host needs only for VIP networks (`guarded-nics.ts`). It accepts only traffic for the network's VIPs. */
export type ClosedNic = { readonly ifIndex: IfIndex; readonly name: string; readonly isBridge: boolean };

export type NetworkFilters = {
  readonly closedNics: readonly ClosedNic[];
  /** IPv6 addresses that `closedNics` get are closed too. Otherwise they are reachable at once, as IPv4 addresses always are. */
  readonly closesV6Addresses?: boolean;
  /** Cilium may redirect a packet before the filter sees it: to its proxy, or to a pod (`local-backends.ts`). */
  readonly hasCilium?: true;
  /** The pools' ranges on `closedNics`. Unlike the rest of a subnet, they never contain an address of the host. */
  readonly closedRanges: readonly IpRange[];
  /** The IPv4 subnets of VIP networks on the other NICs, in which the host has no address for its ARP requests either. */
  readonly foreignSubnets: readonly { readonly ifIndex: IfIndex; readonly subnet: Prefix }[];
  /** The IPv6 ranges whose VIPs the kernel would pick as a source although they are deprecated, as the host has no global address. */
  readonly sourceRanges: readonly { readonly range: IpRange; readonly subnet: Prefix | undefined }[];
};

export const NO_NETWORK_FILTERS: NetworkFilters = {
  closedNics: [],
  closedRanges: [],
  foreignSubnets: [],
  sourceRanges: [],
};

export function isEmpty({ closedNics, foreignSubnets, sourceRanges }: NetworkFilters): boolean {
  return closedNics.length + foreignSubnets.length + sourceRanges.length === 0;
}

export type NetworkInput = {
  readonly host: HostView;
  readonly links: readonly Link[];
  readonly addresses: readonly KernelAddress[];
  /** The IPs of this host's Node. Their NIC carries the cluster's traffic, even if they come from DHCP or SLAAC. */
  readonly nodeIps?: readonly Ip[] | undefined;
};

export function networkFilters(input: NetworkInput, pools: readonly PoolConfig[]): NetworkFilters {
  const { host, links, nodeIps = [] } = input;
  const networks = host.vipNetworks ?? [];
  const closedNics = host.nics
    .filter(
      ({ ifIndex }) =>
        host.guarded?.ifIndexes.includes(ifIndex) && !nodeIps.some((ip) => isOnlyOn(ifIndex, ip, input)),
    )
    .map(({ ifIndex, name }) => ({
      ifIndex,
      name,
      isBridge: links.some(({ index, kind }) => index === ifIndex && kind === 'bridge'),
    }));
  const isClosed = ({ nic }: VipNetwork) => closedNics.some(({ ifIndex }) => ifIndex === nic?.ifIndex);
  const ranges = pools
    .flatMap((pool) => (pool.rules?.isOfHost === true ? [] : pool.ranges))
    .flatMap((range) => {
      const network = vipNetworkOf(range.first, host);
      return network?.nic === undefined ? [] : [{ range, network }];
    });
  const ownIps = [...host.ownAddresses.keys()];
  const hasGlobalV6 = ownIps.some((ip) => familyOf(ip) === 'v6' && unusableReason(ip) === undefined);
  return {
    closedNics,
    ...(host.isCiliumNode === true && { hasCilium: true }),
    closesV6Addresses: host.guarded?.hasOtherUplink === true,
    closedRanges: ranges.filter(({ network }) => isClosed(network)).map(({ range }) => range),
    foreignSubnets: networks.flatMap((network) => {
      const { nic, subnet, family } = network;
      if (nic === undefined || subnet === undefined || family !== 'v4' || isClosed(network)) return [];
      return ownIps.some((ip) => prefixContains(subnet, ip)) ? [] : [{ ifIndex: nic.ifIndex, subnet }];
    }),
    sourceRanges: ranges
      .filter(({ network }) => network.family === 'v6' && !hasGlobalV6)
      .map(({ range, network }) => ({ range, subnet: network.subnet })),
  };
}

function isOnlyOn(ifIndex: IfIndex, ip: Ip, { host, addresses }: NetworkInput): boolean {
  const copies = addresses.filter((address) => address.ip === ip);
  return host.ownAddresses.has(ip) && copies.every((address) => address.ifIndex === ifIndex);
}

/** A warning for each address that a closed NIC has got from DHCP or SLAAC. */
export function learnedAddresses(
  { ownAddresses }: HostView,
  { closedNics, closesV6Addresses }: NetworkFilters,
): readonly Problem[] {
  return [...ownAddresses]
    .filter(([ip, nic]) => closedNics.some(({ name }) => name === nic) && !prefixContains(LINK_LOCAL, ip))
    .map(([ip, nic]) => {
      const isClosed = familyOf(ip) === 'v6' && closesV6Addresses === true;
      return problem('closed-nic-address', { variant: isClosed ? 'dropped' : 'reachable', nic, address: ip });
    });
}

/** Why a NIC that was closed is not closed any longer. */
export function whyOpen(name: string, { ownAddresses, vipNetworks = [] }: HostView): string {
  const ips = [...ownAddresses].flatMap(([ip, nic]) =>
    nic === name && !prefixContains(LINK_LOCAL, ip) ? ip : [],
  );
  if (ips.length > 0) return `the host uses the address ${ips.join(' or ')} there`;
  return vipNetworks.some(({ nic }) => nic?.name === name)
    ? 'a routing daemon has a default route there'
    : 'it has no VIP network';
}

/** The closed NIC through which `ip` is reached, if any. */
export function closedNicOf(ip: Ip, host: HostView, { closedNics }: NetworkFilters): IfIndex | undefined {
  if (closedNics.length === 0) return undefined;
  const nic = vipNetworkOf(ip, host)?.nic;
  return closedNics.find(({ ifIndex }) => ifIndex === nic?.ifIndex)?.ifIndex;
}

/** The VIPs that the kernel has in the closed ranges. A previous lbd may have added one whose Service this one does not know yet. */
export function presentVips(
  { host, addresses }: NetworkInput,
  { closedRanges }: NetworkFilters,
): readonly Ip[] {
  return addresses
    .filter(({ ip }) => !host.ownAddresses.has(ip) && isInRanges(ip, closedRanges))
    .filter(({ ip, ifIndex }) => vipNetworkOf(ip, host)?.nic?.ifIndex === ifIndex)
    .map(({ ip }) => ip);
}
