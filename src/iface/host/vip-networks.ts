/**
 * VIP networks: layer 2 networks on which lbd announces VIPs although the host needs no address in their subnet. A pool with
 * `layer2 = true` defines one for each address family, or one for each of its `subnets`. This file picks the NIC of each. Pure.
 */

import {
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  isInRanges,
  isSamePrefix,
  LINK_LOCAL,
  type Prefix,
  prefixContains,
  prefixesOverlap,
} from '../../lib/ip.ts';
import { rangesOutside } from '../../lib/ranges-outside.ts';
import type { IfIndex } from '../types.ts';
import { type Nic, toMatchable } from './nic.ts';
import { nicMatcher, type OrdinarySubnets, type VipNetworkRule } from './nic-rules.ts';

export type VipNetwork = VipNetworkRule & {
  /** The NIC for the network's VIPs, even while it is down; undefined if this host has none, see `whyNoNic`. */
  readonly nic: Nic | undefined;
  readonly whyNoNic?: string | undefined;
  /** The host has no address at all on `nic`, apart from an IPv6 link-local one. */
  readonly isAddressless: boolean;
  /** The names of further NICs that match the configuration, but are not used. */
  readonly otherNics: readonly string[];
};

/** The parts of the `HostView` that decide a network's NIC. */
export type HostNics = {
  readonly nics: readonly Nic[];
  readonly selected: Readonly<Record<Family, ReadonlySet<IfIndex>>>;
  readonly unusable: readonly Pick<Nic, 'name' | 'subnets'>[];
  readonly ownAddresses: ReadonlyMap<Ip, string>;
  readonly gateways: ReadonlySet<Ip>;
};

type HostWithNetworks = { readonly vipNetworks?: readonly VipNetwork[] };

/**
 * Picks the NIC of each VIP network. A pool without `subnets` needs none for its addresses in a subnet of any host: those are ordinary
 * VIPs, which a host in another rack must not take.
 */
export function placeVipNetworks(
  rules: readonly VipNetworkRule[],
  host: HostNics,
  { own, ofMembers }: OrdinarySubnets = { own: [], ofMembers: [] },
): readonly VipNetwork[] {
  const ownSubnets = [...[...host.nics, ...host.unusable].flatMap(({ subnets }) => subnets), ...own];
  return rules
    .map((rule) => {
      if (rule.subnet !== undefined) return rule;
      const ordinary = ownSubnets.filter((subnet) => !isExtraSubnet(subnet, rule, host, ofMembers));
      return { ...rule, ranges: rangesOutside(rule.ranges, [...ordinary, ...ofMembers]) };
    })
    .filter(({ ranges }) => ranges.length > 0)
    .map((rule) => {
      const [nic, ...others] = matchingNics(rule, host);
      const whyNoNic =
        rule.conflict ?? (nic === undefined ? missingNicReason(rule) : overlapReason(rule, nic, host));
      if (nic === undefined || whyNoNic !== undefined)
        return { ...rule, nic: undefined, whyNoNic, isAddressless: false, otherNics: [] };
      const otherNics = rule.interfaces.length === 0 ? [] : others.map(({ name }) => name);
      return { ...rule, nic, isAddressless: isAddressless(nic, host), otherNics };
    });
}

/**
 * Whether the host merely has an extra address on the network, as for a test: its NIC shares another subnet with members, and the host
 * routes nothing through this one. The network then stays, unless a member has the subnet too.
 */
function isExtraSubnet(
  subnet: Prefix,
  rule: VipNetworkRule,
  host: HostNics,
  memberSubnets: readonly Prefix[],
): boolean {
  const nic = containsNetwork(subnet, rule) ? nicFor(rule, host) : undefined;
  if (nic === undefined || !hasSubnet(nic, subnet)) return false;
  return (
    memberSubnets.some((other) => familyOf(other.network) === rule.family && hasSubnet(nic, other)) &&
    !host.gateways.values().some((gateway) => prefixContains(subnet, gateway))
  );
}

export function containsNetwork(subnet: Prefix, { ranges }: Pick<VipNetworkRule, 'ranges'>): boolean {
  return ranges.every(({ first, last }) => prefixContains(subnet, first) && prefixContains(subnet, last));
}

export function hasSubnet({ subnets }: Nic, subnet: Prefix): boolean {
  return subnets.some((own) => isSamePrefix(own, subnet));
}

/** The NIC that the configuration gives the network, even if the host cannot serve it there. */
export function nicFor(rule: VipNetworkRule, host: Pick<HostNics, 'nics' | 'selected'>): Nic | undefined {
  return matchingNics(rule, host)[0];
}

/** The VIP network that contains `ip`. This host may have an address there too, if the network names its subnet. */
export function vipNetworkOf(ip: Ip, { vipNetworks }: HostWithNetworks): VipNetwork | undefined {
  return vipNetworks?.find(({ ranges }) => isInRanges(ip, ranges));
}

/** The VIP networks on this NIC, optionally only those of one address family. */
export function vipNetworksOn(
  { ifIndex }: Pick<Nic, 'ifIndex'>,
  { vipNetworks = [] }: HostWithNetworks,
  family?: Family,
): readonly VipNetwork[] {
  return vipNetworks.filter(
    (network) => network.nic?.ifIndex === ifIndex && (family === undefined || network.family === family),
  );
}

function isAddressless({ name, subnets }: Nic, { ownAddresses }: HostNics): boolean {
  if (subnets.length > 0) return false;
  return !ownAddresses.entries().some(([ip, link]) => link === name && !prefixContains(LINK_LOCAL, ip));
}

/** The NICs that the configuration allows, best first. The order ignores their state: a failed NIC must not move VIPs to another wire. */
function matchingNics(
  rule: VipNetworkRule,
  { nics, selected }: Pick<HostNics, 'nics' | 'selected'>,
): readonly Nic[] {
  const { subnet, interfaces, family } = rule;
  const matchers = interfaces.map((each) => nicMatcher([each]));
  const rankOf = (nic: Nic): number => {
    if (subnet !== undefined && hasSubnet(nic, subnet)) return 0;
    // A network with its own subnet and interface is usually a separate one. Any other shares the wire with the hosts.
    const prefersAddressless = subnet !== undefined && interfaces.length > 0;
    return (nic.subnets.length === 0) === prefersAddressless ? 1 : 2;
  };
  const rankedBy = (describe: typeof toMatchable): readonly Nic[] => {
    const positionOf = (nic: Nic): number => matchers.findIndex((matches) => matches(describe(nic)));
    return nics
      .filter((nic) => positionOf(nic) >= 0)
      .sort((left, right) => rankOf(left) - rankOf(right) || positionOf(left) - positionOf(right));
  };
  if (interfaces.length > 0) {
    // A list may have the names of several hosts' NICs, and udev may have given one of these to a NIC on another wire here.
    const byMainName = rankedBy((nic) => ({ ...toMatchable(nic), altNames: [] }));
    return [...new Set([...byMainName, ...rankedBy(toMatchable)])];
  }
  // A family without a default route selects all NICs, so the other family's choice breaks the tie.
  const otherFamily = selected[family === 'v4' ? 'v6' : 'v4'];
  const isOfBoth = ({ ifIndex }: Nic): number => Number(otherFamily.has(ifIndex));
  return nics
    .filter(({ ifIndex }) => selected[family].has(ifIndex))
    .sort((left, right) => rankOf(left) - rankOf(right) || isOfBoth(right) - isOfBoth(left));
}

function missingNicReason({ interfaces }: VipNetworkRule): string {
  if (interfaces.length === 0) return 'this host has no usable NIC';
  return `this host has no usable interface that matches ${interfaces.map((each) => `"${each}"`).join(' or ')}`;
}

/** A subnet that overlaps one of the host's would capture the host's own traffic. Only the same subnet on the same NIC is harmless. */
function overlapReason({ subnet }: VipNetworkRule, nic: Nic, host: HostNics): string | undefined {
  if (subnet === undefined) return undefined;
  for (const link of [...host.nics, ...host.unusable]) {
    const isConflict = (own: Prefix) =>
      prefixesOverlap(own, subnet) && !(link === nic && isSamePrefix(own, subnet));
    const own = link.subnets.find(isConflict);
    if (own !== undefined)
      return `${formatPrefix(subnet)} overlaps this host's ${formatPrefix(own)} on ${link.name}`;
  }
  return undefined;
}
