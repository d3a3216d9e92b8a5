/** Selects the NIC whose subnet contains a layer 2 VIP. The `HostView` is rebuilt when the host changes, not when lbd changes VIPs. */

import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  hostPrefixOf,
  type Ip,
  type IpRange,
  isInRanges,
  type Prefix,
  prefixContains,
  prefixesOverlap,
  prefixRange,
  rangesOverlap,
  specialRoleIn,
} from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import {
  IFA_F_DEPRECATED,
  IFF_LOOPBACK,
  IFF_NOARP,
  IFF_POINTOPOINT,
  IFF_UP,
} from '../netlink/netlink-constants.ts';
import { isRoutedLink } from '../routed/routed-link.ts';
import { type IfIndex, type KernelAddress, type KernelRoute, LBD_PROTOCOL, type Link } from '../types.ts';
import { compareOwnAddresses, isBaseAddress } from './address-order.ts';
import { hasCilium } from './ebpf-proxy.ts';
import { type GuardedNics, guardedNics, ignoresV6, withoutV6 } from './guarded-nics.ts';
import { isHelperLink } from './helper-links.ts';
import { HostSubnets } from './host-subnets.ts';
import { isLinkUp } from './link-damping.ts';
import { canHoldVips, isDhclientLease, isWirelessLink, type Nic, toMatchable } from './nic.ts';
import { EVERY_NIC, type NicChoice, type NicRule, type NicRules, nicMatcher } from './nic-rules.ts';
import type { PodLinkSet } from './pod-links.ts';
import { isProxyAddress, isProxyLink } from './proxy-links.ts';
import { placeVipNetworks, type VipNetwork, vipNetworkOf, vipNetworksOn } from './vip-networks.ts';

const ARPHRD_ETHER = 1;

/** A snapshot of the host's network, from which lbd selects each VIP's NIC. Equal `signature` values mean equal snapshots. */
export type HostView = {
  readonly nics: readonly Nic[];
  /** The NICs that may carry VIPs, by family: those that are configured, or else those that first had the default route. */
  readonly selected: SelectedNics;
  /** Whether `[local] interfaces` is set. */
  readonly hasConfiguredNics?: boolean;
  /** The NICs for the VIPs of each pool that configures its own interfaces. These override `selected`. */
  readonly pools?: readonly PoolSelection[];
  /** The networks of pools with `layer2 = true`, in which the host needs no address. */
  readonly vipNetworks?: readonly VipNetwork[];
  /** The NICs that the host needs only for VIP networks. */
  readonly guarded?: GuardedNics;
  /** Links that have subnets but cannot carry VIPs, with the reason for messages. */
  readonly unusable?: readonly UnusableLink[];
  /** The host's own addresses (not lbd's), each with the name of its link. */
  readonly ownAddresses: ReadonlyMap<Ip, string>;
  readonly gateways: ReadonlySet<Ip>;
  /** The MACs of the host's links. This includes the current links of pods, which are not otherwise part of the snapshot. */
  readonly macs: Pick<ReadonlySet<Mac>, 'has'>;
  /** True if Cilium is this host's CNI, even while its agent is down. IPv4 VIPs then use the subnet's prefix length, not /32 (ADR 11). */
  readonly isCiliumNode?: boolean;
  /** True if the Service proxy uses IPVS. Every node then treats every VIP as its own address. */
  readonly hasIpvs?: boolean;
  readonly signature: string;
};

export type SelectedNics = Readonly<Record<Family, ReadonlySet<IfIndex>>>;

export type PoolSelection = {
  readonly name: string;
  readonly ranges: readonly IpRange[];
  readonly selected: SelectedNics;
};

export type UnusableLink = {
  readonly name: string;
  readonly subnets: readonly Prefix[];
  /** Why the link cannot carry VIPs, such as `it is a member of br0`. */
  readonly why: string;
  /** True if the link belongs to a bridge, bond or VRF. Its subnets are still on-link, so lbd never treats their VIPs as routed. */
  readonly isMember: boolean;
};

export type NicSelection =
  /** `network` is set if the host has no address in the VIP's subnet. If the network names no subnet, `subnet` is the VIP alone. */
  | { readonly kind: 'nic'; readonly nic: Nic; readonly subnet: Prefix; readonly network?: VipNetwork }
  /** This host cannot hold the VIP: no selected NIC has its subnet, or that NIC is down. */
  | { readonly kind: 'none'; readonly reason: string }
  /** No Service may use the address: it is this host's own, a gateway's, or a special one such as its subnet's broadcast address. */
  | { readonly kind: 'blocked'; readonly reason: string };

export type HostNetwork = {
  readonly links: Iterable<Link>;
  readonly addresses: Iterable<KernelAddress>;
  readonly routes: readonly KernelRoute[];
  readonly podLinks?: PodLinkSet | undefined;
};

export const EMPTY_HOST: HostView = {
  nics: [],
  selected: { v4: new Set(), v6: new Set() },
  ownAddresses: new Map(),
  gateways: new Set(),
  macs: new Set(),
  signature: '',
};

/**
 * Builds a snapshot of the host's network from the kernel's state, and selects the NICs for VIPs. The first of these applies: the
 * configured NICs, the NICs in `rules.chosen`, the NICs with the default route, all NICs. Rules also match a NIC's former name.
 */
export function buildHostView(
  kernel: HostNetwork,
  rules: NicRules,
  isOurs: (address: KernelAddress) => boolean,
  formerNames: ReadonlyMap<IfIndex, string> = NO_NAMES,
): HostView {
  const { podLinks } = kernel;
  const links = new Map(
    [...kernel.links]
      .filter((link) => !isHelperLink(link) && podLinks?.has(link.index) !== true)
      .map((link) => [link.index, link]),
  );
  const ownAddresses = new Map<Ip, string>();
  const addresses: KernelAddress[] = [];
  const subnets = new HostSubnets();
  const { ours = [], unmanaged = [] } = Object.groupBy(kernel.addresses, (each) =>
    isOurs(each) ? 'ours' : 'unmanaged',
  );
  const linksWithVips = new Set(ours.map(({ ifIndex }) => ifIndex));
  for (const address of withForeignVipsLast(unmanaged, rules)) {
    const link = links.get(address.ifIndex);
    if (link === undefined || isRoutedLink(link)) continue;
    if (isProxyAddress(address, link)) continue;
    const otherLinkName = ownAddresses.get(address.ip);
    if (otherLinkName === undefined || link.name < otherLinkName) ownAddresses.set(address.ip, link.name);
    addresses.push(address);
    subnets.addOwn(address);
  }
  for (const route of kernel.routes) if (!isOfVipNetwork(route, rules, ownAddresses)) subnets.addRoute(route);
  const withDhclient = new Set(addresses.filter(isDhclientLease).map(({ ifIndex }) => ifIndex));
  const allNics: Nic[] = [];
  const unusable: UnusableLink[] = [];
  for (const link of links.values()) {
    const why = unusableReason(link, links);
    if (link.mac === undefined || why !== undefined) {
      if ((link.flags & IFF_LOOPBACK) === 0 && !isRoutedLink(link) && subnets.of(link.index).length > 0)
        unusable.push({
          name: link.name,
          subnets: subnets.of(link.index),
          why: why ?? 'it has no hardware address',
          isMember: link.master !== undefined,
        });
      continue;
    }
    const up = isLinkUp(link);
    const isDisabled = (link.flags & IFF_UP) === 0;
    const keepsVips = !up && !isDisabled && rules.isAlone === true && linksWithVips.has(link.index);
    const displacedSubnets = subnets.withOwnSecondary(link.index);
    const formerName = formerNames.get(link.index);
    allNics.push({
      ifIndex: link.index,
      name: link.name,
      ...(link.altNames && { altNames: link.altNames }),
      mac: link.mac,
      ...(isWirelessLink(link) && { isWireless: true }),
      up,
      ...(isDisabled && { isDisabled }),
      ...(keepsVips && { keepsVips }),
      subnets: subnets.of(link.index),
      ...(displacedSubnets.length === 0 ? {} : { displacedSubnets }),
      ...(withDhclient.has(link.index) && { hasDhclientLease: true }),
      ...(formerName === undefined || formerName === link.name ? {} : { formerName }),
    });
  }
  allNics.sort((left, right) => left.ifIndex - right.ifIndex);
  const selectBy = (interfaces: readonly NicRule[]) =>
    selectedBy(interfaces, allNics, kernel.routes, rules.chosen);
  const selected = selectBy(rules.interfaces);
  const gateways = new Set(
    kernel.routes.flatMap((route) => (route.gateway === undefined ? [] : [route.gateway])),
  );
  const hostNics = { nics: allNics, selected, unusable, ownAddresses, gateways };
  const guarded = guardedNics(rules, hostNics, { addresses, routes: kernel.routes });
  // The host is not reachable in the IPv6 subnets that these NICs learn, so it must not gossip there.
  const nics = allNics.map((nic) => (ignoresV6(nic, guarded) ? withoutV6(nic) : nic));
  const vipNetworks = placeVipNetworks(rules.vipNetworks ?? [], { ...hostNics, nics }, rules.ordinarySubnets);
  const pools: PoolSelection[] = (rules.pools ?? []).flatMap(({ name, ranges, interfaces, isLayer2 }) => {
    if (interfaces.length > 0) return { name, ranges, selected: selectBy(interfaces) };
    const withSubnet = isLayer2 && rules.interfaces.length === 0 && withNicsInRanges(selected, nics, ranges);
    return withSubnet ? { name, ranges, selected: withSubnet } : [];
  });
  pools.push(...nodeNicSelections(rules, nics, selected));
  // Hosts watch each other only on selected NICs with an address. If VIP networks leave none, select the default NICs, for no VIPs.
  const hasSelectedSubnet = nics.some(
    ({ ifIndex, subnets }) => subnets.length > 0 && selected.v4.has(ifIndex),
  );
  if (vipNetworks.length > 0 && !hasSelectedSubnet)
    pools.push({ name: '', ranges: [], selected: selectBy([]) });
  const macs = new Set([...links.values()].flatMap((link) => (link.mac === undefined ? [] : [link.mac])));
  const hasConfiguredNics = rules.interfaces.length > 0;
  const isCiliumNode = rules.hadCilium === true || hasCilium(links.values());
  const hasIpvs = links.values().some(isProxyLink);
  const signature = JSON.stringify([
    nics,
    hasConfiguredNics,
    signatureOf(selected),
    pools.map((pool) => [pool.name, pool.ranges, signatureOf(pool.selected)]),
    vipNetworks,
    guarded,
    unusable,
    [...ownAddresses].sort(),
    addresses.flatMap((address) => (isBaseAddress(address) ? address.ip : [])).sort(),
    [...gateways].sort(),
    [...macs].sort(),
    isCiliumNode,
    hasIpvs,
  ]);
  return {
    nics,
    selected,
    hasConfiguredNics,
    pools,
    ...(vipNetworks.length === 0 ? {} : { vipNetworks }),
    ...(guarded && { guarded }),
    unusable,
    ownAddresses,
    gateways,
    // An unused veth on the VIPs' wire looks like a pod's link, and may answer this host's own probes.
    macs: podLinks === undefined ? macs : { has: (mac) => macs.has(mac) || podLinks.hasMac(mac) },
    isCiliumNode,
    hasIpvs,
    signature,
  };
}

/** A subnet's first address counts as the host's main one, but the kernel lists the newest IPv6 address first. */
function withForeignVipsLast(
  addresses: readonly KernelAddress[],
  { hasForeignVips, pools = [] }: NicRules,
): Iterable<KernelAddress> {
  if (!hasForeignVips) return addresses.toSorted(compareOwnAddresses);
  const groups = Object.groupBy(addresses, ({ ip, prefixLength, flags }) => {
    if (familyOf(ip) === 'v4') return 'own';
    if (pools.some(({ ranges }) => isInRanges(ip, ranges))) return 'pooled';
    // The pools may arrive later, from the ConfigMap.
    return prefixLength === FAMILY_BITS.v6 || (flags & IFA_F_DEPRECATED) !== 0 ? 'doubtful' : 'own';
  });
  const { own = [], doubtful = [], pooled = [] } = groups;
  // A host's own address from DHCPv6 is a /128 too, but older than the VIPs.
  return [...own.sort(compareOwnAddresses), ...doubtful.reverse(), ...pooled.reverse()];
}

/** Whether an on-link route leads to a VIP network, in which the host has no address. It then does not show a subnet of the host. */
function isOfVipNetwork(
  { family, gateway, destination }: KernelRoute,
  { vipNetworks = [] }: NicRules,
  ownAddresses: ReadonlyMap<Ip, string>,
): boolean {
  if (vipNetworks.length === 0 || family !== 'v6' || gateway !== undefined) return false;
  const reached = prefixRange(destination);
  const overlaps = vipNetworks.some(({ ranges }) => ranges.some((range) => rangesOverlap(range, reached)));
  return overlaps && !ownAddresses.keys().some((ip) => prefixContains(destination, ip));
}

/** Adds the NICs whose subnets overlap the ranges to the selected ones. Undefined if that adds none. */
function withNicsInRanges(
  selected: SelectedNics,
  nics: readonly Nic[],
  ranges: readonly IpRange[],
): SelectedNics | undefined {
  const added = (family: Family) =>
    nics
      .filter(
        ({ ifIndex, subnets }) =>
          !selected[family].has(ifIndex) &&
          subnets.some(
            (subnet) =>
              familyOf(subnet.network) === family &&
              ranges.some((range) => rangesOverlap(range, prefixRange(subnet))),
          ),
      )
      .map(({ ifIndex }) => ifIndex);
  const [v4, v6] = [added('v4'), added('v6')];
  if (v4.length + v6.length === 0) return undefined;
  return { v4: new Set([...selected.v4, ...v4]), v6: new Set([...selected.v6, ...v6]) };
}

/** Selects the NIC of the Node's InternalIP for each of its subnets with a pool that no other NIC would carry, and that names no NICs. */
function nodeNicSelections(
  { interfaces, chosen, pools = [] }: NicRules,
  nics: readonly Nic[],
  selected: SelectedNics,
): readonly PoolSelection[] {
  if (interfaces.length > 0) return [];
  const ranges = pools.flatMap((pool) => (pool.interfaces.length === 0 ? pool.ranges : []));
  const nodeNics = new Set(chosen?.nodeIps?.flatMap((ip) => longestMatch(ip, nics)?.nic ?? []));
  return [...nodeNics].flatMap(({ ifIndex, subnets }) =>
    subnets.flatMap((subnet) => {
      const [family, range] = [familyOf(subnet.network), prefixRange(subnet)];
      const isCarried = longestMatch(subnet.network, nics, selected[family]) !== undefined;
      if (isCarried || !ranges.some((each) => rangesOverlap(each, range))) return [];
      return {
        name: '',
        ranges: [range],
        selected: { ...selected, [family]: new Set(selected[family]).add(ifIndex) },
      };
    }),
  );
}

function byIndex(left: IfIndex, right: IfIndex): number {
  return left - right;
}

const NO_NAMES: ReadonlyMap<IfIndex, string> = new Map();

function signatureOf(selected: SelectedNics): readonly (readonly IfIndex[])[] {
  return [[...selected.v4].sort(byIndex), [...selected.v6].sort(byIndex)];
}

/** Why a link cannot carry layer 2 VIPs, if so: it is not Ethernet with ARP, or it belongs to a bridge, bond or VRF. */
function unusableReason(link: Link, links: ReadonlyMap<IfIndex, Link>): string | undefined {
  if (link.master !== undefined) {
    const master = links.get(link.master);
    const relation = master?.kind === 'vrf' ? 'in the VRF' : 'a member of';
    return `it is ${relation} ${master?.name ?? `interface ${link.master}`}`;
  }
  if (isRoutedLink(link)) return 'it is the interface for routed VIPs';
  if ((link.flags & IFF_POINTOPOINT) !== 0) return 'it is point-to-point';
  if ((link.flags & IFF_NOARP) !== 0) return 'it does not use ARP';
  return link.type !== ARPHRD_ETHER || (link.flags & IFF_LOOPBACK) !== 0 ? 'it is not Ethernet' : undefined;
}

function selectedBy(
  rules: readonly NicRule[],
  nics: readonly Nic[],
  routes: readonly KernelRoute[],
  chosen: NicChoice = {},
): SelectedNics {
  if (rules.length === 0)
    return {
      v4: selectedByRoute('v4', nics, routes, chosen.v4),
      v6: selectedByRoute('v6', nics, routes, chosen.v6),
    };
  const matches = nicMatcher(rules);
  const matching = nics.filter((nic) => matches(toMatchable(nic)));
  const selected = new Set(matching.map(({ ifIndex }) => ifIndex));
  return { v4: selected, v6: selected };
}

/** Selects the NICs that first had the default route. If they lose their subnets (`eth0` joins a bridge), follows the current route. */
function selectedByRoute(
  family: Family,
  nics: readonly Nic[],
  routes: readonly KernelRoute[],
  chosen: readonly string[] = [],
): ReadonlySet<IfIndex> {
  const chosenNics = nics.filter(
    (nic) => chosen.includes(EVERY_NIC) || toMatchable(nic).names.some((name) => chosen.includes(name)),
  );
  const chosenIndexes = new Set(chosenNics.map(({ ifIndex }) => ifIndex));
  if (chosenNics.some((nic) => familiesOf(nic).has(family))) return chosenIndexes;
  const nicsWithRoute = nicsWithDefaultRoute(family, nics, routes);
  if (nicsWithRoute.size > 0) return nicsWithRoute;
  return chosenIndexes.size > 0 ? chosenIndexes : new Set(nics.map(({ ifIndex }) => ifIndex));
}

export function familiesOf({ subnets }: Pick<Nic, 'subnets'>): ReadonlySet<Family> {
  return new Set(subnets.map(({ network }) => familyOf(network)));
}

/** The NICs with the lowest-metric default route; empty if no NIC has a default route. */
export function nicsWithDefaultRoute(
  family: Family,
  nics: readonly Nic[],
  routes: readonly KernelRoute[],
): ReadonlySet<IfIndex> {
  const defaults = routes
    // Ignore default routes through links such as tunnels, which cannot carry layer 2 VIPs.
    .filter((route) => route.family === family && route.destination.length === 0 && isOnNic(route, nics))
    .sort((left, right) => left.metric - right.metric);
  // Return every NIC with the lowest metric, because routes with equal metrics form a multipath default route.
  return new Set(
    defaults.flatMap((route) =>
      route.metric === defaults[0]?.metric && route.ifIndex !== undefined ? [route.ifIndex] : [],
    ),
  );
}

function isOnNic(route: KernelRoute, nics: readonly Nic[]): boolean {
  return nics.some((nic) => nic.ifIndex === route.ifIndex);
}

/** This host's directly connected subnets, including those of NICs that may not carry VIPs. A VIP in one is never a routed VIP. */
export function layer2Subnets(host: HostView): readonly Prefix[] {
  return [...host.nics, ...linksWithMaster(host)].flatMap(({ subnets }) => subnets);
}

export function linksWithMaster({ unusable = [] }: HostView): readonly UnusableLink[] {
  return unusable.filter(({ isMember: hasMaster }) => hasMaster);
}

/** The NIC for `ip`, or the reason why there is none. The longest matching subnet wins, and a NIC that is up wins a tie. */
export function selectNic(ip: Ip, host: HostView): NicSelection {
  const linkName = host.ownAddresses.get(ip);
  if (linkName !== undefined) {
    return { kind: 'blocked', reason: `${ip} is already on ${linkName} and was not added by lbd` };
  }
  if (host.gateways.has(ip))
    return { kind: 'blocked', reason: `${ip} is the gateway of one of this host's routes` };
  const family = familyOf(ip);
  const match = longestMatch(ip, host.nics, allowedNicsFor(ip, host)[family]);
  const network = vipNetworkOf(ip, host);
  if (network?.gateway === ip) return { kind: 'blocked', reason: `${ip} is the gateway of ${network.name}` };
  if (match === undefined && network !== undefined) return selectOnNetwork(ip, network);
  if (match === undefined) return { kind: 'none', reason: missingReason(ip, host) };
  const reservedRole = specialRoleIn(match.subnet, ip);
  if (reservedRole !== undefined)
    return { kind: 'blocked', reason: `${ip} is the ${reservedRole} of ${formatPrefix(match.subnet)}` };
  if (!canHoldVips(match.nic))
    return { kind: 'none', reason: `${match.nic.name}, whose subnet contains ${ip}, is down` };
  return { kind: 'nic', ...match };
}

function selectOnNetwork(ip: Ip, network: VipNetwork): NicSelection {
  const { nic, name, whyNoNic, subnet = hostPrefixOf(ip) } = network;
  const reservedRole = specialRoleIn(subnet, ip);
  if (reservedRole !== undefined)
    return { kind: 'blocked', reason: `${ip} is the ${reservedRole} of ${name}` };
  if (nic === undefined) return { kind: 'none', reason: `no NIC for ${name}: ${whyNoNic}` };
  if (!canHoldVips(nic)) return { kind: 'none', reason: `${nic.name}, the NIC for ${name}, is down` };
  return { kind: 'nic', nic, subnet, network };
}

/** Keeps a held VIP on its current NIC, so that a recovering NIC does not pull VIPs back. Only a longer matching subnet moves the VIP. */
export function stayOnNic(ip: Ip, host: HostView, ifIndex: IfIndex, chosen: NicSelection): NicSelection {
  if (chosen.kind !== 'nic' || chosen.nic.ifIndex === ifIndex) return chosen;
  const currentNic = host.nics.filter((nic) => nic.ifIndex === ifIndex && nic.up);
  const match = longestMatch(ip, currentNic, allowedNicsFor(ip, host)[familyOf(ip)]);
  return match?.subnet.length === chosen.subnet.length ? { kind: 'nic', ...match } : chosen;
}

export function nicOf(selection: NicSelection): IfIndex | undefined {
  return selection.kind === 'nic' ? selection.nic.ifIndex : undefined;
}

/** The NICs that may carry `ip`, according to its pool's rules or the host's. */
export function allowedNicsFor(ip: Ip, host: HostView): SelectedNics {
  return poolOf(ip, host)?.selected ?? host.selected;
}

function poolOf(ip: Ip, { pools }: HostView): PoolSelection | undefined {
  return pools?.find(({ ranges }) => isInRanges(ip, ranges));
}

/** Advice for the operator: the configuration change that lets this NIC carry `ip`, in addition to the NICs that are selected now. */
export function selectionAdvice({ name }: Nic, ip: Ip, host: HostView): string {
  const pool = poolOf(ip, host);
  if (pool !== undefined) return `add "${name}" to the interfaces of the pool "${pool.name}"`;
  if (host.hasConfiguredNics === true) return `add "${name}" to [local] interfaces`;
  const selected = host.nics.filter(({ ifIndex }) => host.selected[familyOf(ip)].has(ifIndex));
  const names = [...selected.map((nic) => nic.name), name].map((each) => `"${each}"`);
  return `set interfaces = [${names.join(', ')}] under [local]`;
}

type SubnetMatch = { readonly nic: Nic; readonly subnet: Prefix };

/** The NIC with the longest subnet that contains `ip`, optionally only among the `allowed` NICs. */
export function longestMatch(
  ip: Ip,
  nics: readonly Nic[],
  allowed?: ReadonlySet<IfIndex>,
): SubnetMatch | undefined {
  let best: SubnetMatch | undefined;
  for (const nic of nics) {
    if (allowed !== undefined && !allowed.has(nic.ifIndex)) continue;
    for (const subnet of nic.subnets) {
      if (!prefixContains(subnet, ip)) continue;
      if (best === undefined || isBetterMatch({ nic, subnet }, best)) best = { nic, subnet };
    }
  }
  return best;
}

function isBetterMatch(match: SubnetMatch, best: SubnetMatch): boolean {
  if (match.subnet.length !== best.subnet.length) return match.subnet.length > best.subnet.length;
  return canHoldVips(match.nic) && !best.nic.up;
}

/** Explains that a NIC has the subnet of `ip` but is not selected, if that is so. */
export function whyUnselected(ip: Ip, host: HostView): string | undefined {
  const isSelected = longestMatch(ip, host.nics, allowedNicsFor(ip, host)[familyOf(ip)]) !== undefined;
  return isSelected || longestMatch(ip, host.nics) === undefined ? undefined : missingReason(ip, host);
}

function missingReason(ip: Ip, host: HostView): string {
  const unselected = longestMatch(ip, host.nics);
  const allowed = allowedNicsFor(ip, host)[familyOf(ip)];
  const checkedNames = host.nics.filter((nic) => allowed.has(nic.ifIndex)).map((nic) => nic.name);
  if (unselected !== undefined) {
    return (
      `${unselected.nic.name} has the subnet ${formatPrefix(unselected.subnet)} of ${ip}, but ` +
      `${checkedNames.length === 0 ? 'no NIC' : `only ${checkedNames.join(', ')}`} is selected: ${selectionAdvice(unselected.nic, ip, host)}`
    );
  }
  const link = host.unusable?.find(({ subnets }) => subnets.some((subnet) => prefixContains(subnet, ip)));
  const subnet = link?.subnets.find((each) => prefixContains(each, ip));
  if (link !== undefined && subnet !== undefined)
    return `${link.name} has the subnet ${formatPrefix(subnet)} of ${ip}, but ${link.why}`;
  const where =
    checkedNames.length === 0 ? 'this host has no usable NIC' : `checked ${checkedNames.join(', ')}`;
  return `no NIC of this host has a subnet that contains ${ip} (${where})`;
}

/** The NICs that are selected for layer 2 VIPs and have a subnet or a VIP network. lbd listens for ARP and NDP on them. */
export function interfacesInUse(host: HostView): readonly Nic[] {
  return host.nics.filter((nic) => isInUse(nic, 'v4', host) || isInUse(nic, 'v6', host));
}

function isInUse(nic: Nic, family: Family, host: HostView): boolean {
  const { ifIndex, subnets } = nic;
  const { selected, pools = [] } = host;
  if (vipNetworksOn(nic, host, family).length > 0) return true;
  if (!subnets.some(({ network }) => familyOf(network) === family)) return false;
  return selected[family].has(ifIndex) || pools.some((pool) => pool.selected[family].has(ifIndex));
}

/** The NICs that need strict ARP sysctls: those for IPv4 VIPs, any other NIC in the same subnet, and those without an address. */
export function strictArpNics(host: HostView): readonly Nic[] {
  const inUse = host.nics.filter((nic) => isInUse(nic, 'v4', host));
  const subnetsInUse = inUse.flatMap(v4Subnets);
  return host.nics.filter(
    (nic) =>
      inUse.includes(nic) ||
      host.guarded?.ifIndexes.includes(nic.ifIndex) === true ||
      vipNetworksOn(nic, host).some(({ isAddressless }) => isAddressless) ||
      v4Subnets(nic).some((own) => subnetsInUse.some((other) => prefixesOverlap(own, other))),
  );
}

export function v4Subnets({ subnets }: Nic): readonly Prefix[] {
  return subnets.filter(({ network }) => familyOf(network) === 'v4');
}

export function isNicUp(host: HostView, ifIndex: IfIndex): boolean {
  return host.nics.some((nic) => nic.ifIndex === ifIndex && nic.up);
}

/** Whether lbd added this address, according to its protocol attribute (IFA_PROTO). */
export function hasLbdTag(address: KernelAddress): boolean {
  return address.protocol === LBD_PROTOCOL;
}
