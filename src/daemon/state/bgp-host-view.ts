import type { BgpHostView, Gateway, OwnAddress } from '../../bgp/peers.ts';
import { HostSubnets } from '../../iface/host/host-subnets.ts';
import type { HostNetwork } from '../../iface/host/nic-selection.ts';
import { isProxyLink } from '../../iface/host/proxy-links.ts';
import {
  IFA_F_DADFAILED,
  IFA_F_DEPRECATED,
  IFA_F_SECONDARY,
  IFA_F_TEMPORARY,
  IFF_UP,
  RT_SCOPE_UNIVERSE,
} from '../../iface/netlink/netlink-constants.ts';
import { isRoutedLink } from '../../iface/routed/routed-link.ts';
import type { IfIndex, KernelAddress, KernelRoute, Link } from '../../iface/types.ts';
import {
  compareIps,
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  type Prefix,
  prefixOf,
} from '../../lib/ip.ts';

const IFF_LOOPBACK = 0x8;

export type BgpHostViewOptions = {
  readonly name: string;
  /** Links, addresses and routes from rtnetlink, with one route for each next hop of a multipath route. */
  readonly kernelState: HostNetwork;
  /** Whether the address is a VIP that lbd added. */
  readonly isVip: (address: KernelAddress) => boolean;
  /** The router on each NIC, by NIC name, as learned from router advertisements. */
  readonly routers?: ReadonlyMap<string, Ip>;
};

/**
 * Extracts the kernel state that determines this host's BGP peers:
 *
 *   gateways   all next hops of the default route with the lowest metric, sorted; IPv6 only if IPv4 has none (see ipv6Gateways)
 *   nics       names of NICs that are administratively up, with or without a carrier; no members of a bond, bridge or VRF
 *   addresses  the host's own global addresses, the most stable first; no VIPs and no temporary addresses
 *   subnets    subnets of the host's NICs, in which a router is one hop away
 *   primary    the IPv4 address of the NIC with the default route
 *
 * Pure, and independent of the input order, so results can be compared as JSON. VIPs do not affect the result.
 */
export function bgpHostViewOf(options: BgpHostViewOptions): BgpHostView {
  const { name, kernelState, isVip, routers = new Map<string, Ip>() } = options;
  const links = new Map([...kernelState.links].map((link) => [link.index, link]));
  const ownAddresses = [...kernelState.addresses].filter((address) => {
    const link = links.get(address.ifIndex);
    return link !== undefined && isHostLink(link, links) && !isVip(address);
  });
  const stableIps = ownAddresses.filter(isStableSource).sort(byStability);
  const ipv6Defaults = defaultRoutes('v6', kernelState.routes, links);
  const ipv4Defaults = defaultRoutes('v4', kernelState.routes, links);
  const defaults = ipv4Defaults.length > 0 ? ipv4Defaults : ipv6Defaults;
  const nics = [...links.values()]
    .filter(isNicInUse)
    .sort((left, right) => (left.name < right.name ? -1 : 1));
  const altNames = nics.flatMap(
    (link) => link.altNames?.map((altName) => ({ altName, nic: link.name })) ?? [],
  );
  return {
    name,
    gateways: gatewaysOf(defaults, links),
    ipv6Gateways: gatewaysOf(ipv6Defaults, links),
    nics: nics.map((link) => link.name),
    ...(altNames.length > 0 && { altNames }),
    addresses: stableIps.flatMap((address): readonly OwnAddress[] => {
      const link = links.get(address.ifIndex);
      return link === undefined ? [] : [{ ip: address.ip, nic: link.name }];
    }),
    subnets: subnetsOf(ownAddresses, kernelState.routes, links),
    primaryIp: primaryIpOf(stableIps, defaults),
    routers,
  };
}

/** Whether BGP may use the link. Links that hold VIPs (kube-lb0, kube-ipvs0) are excluded. So are VRFs: lbd uses the main table. */
function isHostLink(link: Link, links: ReadonlyMap<IfIndex, Link>): boolean {
  const master = link.master === undefined ? undefined : links.get(link.master);
  return !isRoutedLink(link) && !isProxyLink(link) && master?.kind !== 'vrf';
}

function isNicInUse(link: Link): boolean {
  if (isRoutedLink(link) || isProxyLink(link) || link.master !== undefined) return false;
  return (link.flags & IFF_UP) !== 0 && (link.flags & IFF_LOOPBACK) === 0;
}

/** Whether the address is stable enough to be the source of a BGP session. */
function isStableSource({ ip, scope, flags }: KernelAddress): boolean {
  if (scope !== RT_SCOPE_UNIVERSE) return false;
  return familyOf(ip) === 'v4' || (flags & (IFA_F_TEMPORARY | IFA_F_DADFAILED)) === 0;
}

/** Sorts the host's own address before those that keepalived or an operator added, which may move to another host. */
function byStability(left: KernelAddress, right: KernelAddress): number {
  const byRank = stabilityRankOf(left) - stabilityRankOf(right);
  return byRank || compareIps(left.ip, right.ip) || left.ifIndex - right.ifIndex;
}

function stabilityRankOf({ ip, flags, prefixLength }: KernelAddress): number {
  const family = familyOf(ip);
  const isDeprecated = (flags & IFA_F_DEPRECATED) !== 0;
  const isSecondary = family === 'v4' && (flags & IFA_F_SECONDARY) !== 0;
  const isHostPrefix = prefixLength === FAMILY_BITS[family];
  return (isDeprecated ? 4 : 0) + (isSecondary ? 2 : 0) + (isHostPrefix ? 1 : 0);
}

/** The default routes with the lowest metric. Skips routes without a gateway, such as those into a tunnel. */
function defaultRoutes(
  family: Family,
  routes: readonly KernelRoute[],
  links: ReadonlyMap<IfIndex, Link>,
): readonly KernelRoute[] {
  const candidates = routes.filter((route) => {
    const link = route.ifIndex === undefined ? undefined : links.get(route.ifIndex);
    const isDefault = route.family === family && route.destination.length === 0;
    return isDefault && route.gateway !== undefined && link !== undefined && isHostLink(link, links);
  });
  const lowestMetric = Math.min(...candidates.map(({ metric }) => metric));
  return candidates.filter(({ metric }) => metric === lowestMetric);
}

function gatewaysOf(defaults: readonly KernelRoute[], links: ReadonlyMap<IfIndex, Link>): readonly Gateway[] {
  const gateways = new Map<string, Gateway>();
  for (const { gateway, ifIndex } of defaults) {
    const link = ifIndex === undefined ? undefined : links.get(ifIndex);
    if (gateway !== undefined && link !== undefined)
      gateways.set(`${gateway} ${link.name}`, { ip: gateway, nic: link.name });
  }
  return [...gateways.values()].sort(
    (left, right) => compareIps(left.ip, right.ip) || (left.nic < right.nic ? -1 : 1),
  );
}

function subnetsOf(
  ownAddresses: readonly KernelAddress[],
  routes: readonly KernelRoute[],
  links: ReadonlyMap<IfIndex, Link>,
): readonly Prefix[] {
  const subnets = new HostSubnets();
  for (const address of ownAddresses) subnets.addOwn(address);
  for (const route of routes) subnets.addRoute(route);
  const hostLinks = [...links.values()].filter((link) => isHostLink(link, links));
  const allSubnets = [
    ...hostLinks.flatMap(({ index }) => subnets.of(index)),
    // On a point-to-point link only the other end is one hop away.
    ...ownAddresses.flatMap(({ peer, prefixLength }) =>
      peer === undefined ? [] : [prefixOf(peer, prefixLength)],
    ),
  ];
  const byText = new Map(allSubnets.map((subnet) => [formatPrefix(subnet), subnet]));
  return [...byText].sort(([left], [right]) => (left < right ? -1 : 1)).map(([, subnet]) => subnet);
}

function primaryIpOf(stableIps: readonly KernelAddress[], defaults: readonly KernelRoute[]): Ip | undefined {
  const nics = new Set(defaults.map(({ ifIndex }) => ifIndex));
  return stableIps.find(({ ip, ifIndex }) => familyOf(ip) === 'v4' && nics.has(ifIndex))?.ip;
}
