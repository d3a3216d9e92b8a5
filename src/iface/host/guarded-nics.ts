/**
 * Finds the NICs that the host needs only for VIP networks, so that lbd closes them. Pure.
 *
 * Any machine on such a network can send router advertisements or answer DHCP. So what a NIC learns from its network does not open
 * it. Only the operator does that, or the lack of another way to reach the host.
 */

import {
  familyOf,
  LINK_LOCAL,
  prefixContains,
  prefixRange,
  rangesOverlap,
  V4_LINK_LOCAL,
} from '../../lib/ip.ts';
import { IFA_F_MANAGETEMPADDR } from '../netlink/netlink-constants.ts';
import type { IfIndex, KernelAddress, KernelRoute } from '../types.ts';
import { DAEMON_PROTOCOLS } from './next-hops.ts';
import { type Nic, toMatchable } from './nic.ts';
import { type NicRules, nicMatcher, type OrdinarySubnets } from './nic-rules.ts';
import { type HostNics, nicFor, placeVipNetworks } from './vip-networks.ts';

export type GuardedNics = {
  readonly ifIndexes: readonly IfIndex[];
  /** The host has a default route on another NIC, so it cannot depend on an IPv6 address that one of these NICs learns. */
  readonly hasOtherUplink: boolean;
};

type Kernel = {
  /** The host's own addresses. */
  readonly addresses: readonly KernelAddress[];
  readonly routes: readonly KernelRoute[];
};

export function guardedNics(rules: NicRules, host: HostNics, kernel: Kernel): GuardedNics | undefined {
  const { vipNetworks = [], ordinarySubnets } = rules;
  if (vipNetworks.length === 0) return undefined;
  const unconfigured = host.nics.filter((nic) => !isConfigured(nic, rules, kernel));
  // Place the networks as if no router had advertised a prefix, which could otherwise move or remove them.
  const bare = { ...host, nics: host.nics.map((nic) => (unconfigured.includes(nic) ? withoutV6(nic) : nic)) };
  const hasAddress = ({ ifIndex }: Nic) => kernel.addresses.some((each) => isGlobalOn(ifIndex, each));
  const nicsWith = (subnets?: OrdinarySubnets) =>
    placeVipNetworks(vipNetworks, bare, subnets).flatMap((network) => {
      const nic = nicFor(network, bare);
      // A pool that names no interface is on the hosts' own wire.
      return nic !== undefined && (network.interfaces.length > 0 || !hasAddress(nic)) ? nic : [];
    });
  // A member may have learned the pool's subnet. That leaves this host no VIP network, but is no reason to open an unused NIC.
  const used = [...nicsWith(ordinarySubnets), ...nicsWith().filter(({ subnets }) => subnets.length === 0)];
  const candidates = unconfigured.filter((nic) => used.some(({ ifIndex }) => ifIndex === nic.ifIndex));
  const others = host.nics.filter((nic) => !candidates.includes(nic));
  const uplinks = uplinksOf(rules, host, others, kernel.routes);
  const isOnlyWay = (nic: Nic) =>
    uplinks.length > 0 ? uplinks.includes(nic) : others.every(({ subnets }) => subnets.length === 0);
  const guarded = candidates.filter((nic) => !hasAddress(nic) || !isOnlyWay(nic));
  if (guarded.length === 0) return undefined;
  return {
    ifIndexes: guarded.map(({ ifIndex }) => ifIndex),
    hasOtherUplink: uplinks.some((nic) => !guarded.includes(nic)),
  };
}

/** Whether the IPv6 addresses that the NIC learns are closed too. */
export function ignoresV6({ ifIndex }: Pick<Nic, 'ifIndex'>, guarded: GuardedNics | undefined): boolean {
  return guarded?.hasOtherUplink === true && guarded.ifIndexes.includes(ifIndex);
}

export function withoutV6(nic: Nic): Nic {
  return { ...nic, subnets: nic.subnets.filter(({ network }) => familyOf(network) === 'v4') };
}

/** Whether the operator uses the NIC for more than VIP networks. With unnumbered BGP or OSPF, that needs no address. */
function isConfigured(nic: Nic, rules: NicRules, { addresses, routes }: Kernel): boolean {
  const isBound = ({ ip }: KernelAddress) => rules.gossipBind?.some((prefix) => prefixContains(prefix, ip));
  const hasOrdinaryPool = rules.pools?.some(
    ({ ranges, interfaces, isLayer2 }) =>
      isLayer2 !== true &&
      nicMatcher(interfaces.length > 0 ? interfaces : rules.interfaces)(toMatchable(nic)) &&
      nic.subnets.some((subnet) => ranges.some((range) => rangesOverlap(range, prefixRange(subnet)))),
  );
  return (
    hasOrdinaryPool === true ||
    addresses.some((each) => isGlobalOn(nic.ifIndex, each) && (!isLearned(each) || isBound(each))) ||
    routes.some((route) => isDefaultOn(nic, route) && DAEMON_PROTOCOLS.has(route.protocol))
  );
}

/** The NICs with the host's default route. One that a VIP network has offered counts only for IPv4, and only if no better one exists. */
function uplinksOf(
  { interfaces }: NicRules,
  { nics, selected }: HostNics,
  others: readonly Nic[],
  routes: readonly KernelRoute[],
): readonly Nic[] {
  const withRoute = (among: readonly Nic[], family: KernelRoute['family']) =>
    among.filter((nic) => routes.some((route) => route.family === family && isDefaultOn(nic, route)));
  // Without `[local] interfaces`, the selected NICs are those that had the default route first.
  const first = interfaces.length > 0 ? [] : nics.filter(({ ifIndex }) => selected.v4.has(ifIndex));
  const best = [
    withRoute(first, 'v4'),
    withRoute(others, 'v4'),
    withRoute(nics, 'v4'),
    withRoute(others, 'v6'),
  ];
  return best.find(({ length }) => length > 0) ?? [];
}

function isDefaultOn({ ifIndex }: Nic, route: KernelRoute): boolean {
  return route.ifIndex === ifIndex && route.destination.length === 0;
}

function isGlobalOn(ifIndex: IfIndex, address: KernelAddress): boolean {
  return address.ifIndex === ifIndex && !prefixContains(LINK_LOCAL, address.ip);
}

/** Whether the address comes from SLAAC or DHCP, or is the fallback of a DHCP client. A prefix may be advertised with no expiry. */
function isLearned({ ip, flags, validSeconds }: KernelAddress): boolean {
  return (
    Number.isFinite(validSeconds) || (flags & IFA_F_MANAGETEMPADDR) !== 0 || prefixContains(V4_LINK_LOCAL, ip)
  );
}
