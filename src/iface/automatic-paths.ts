/**
 * The return paths that lbd keeps without being asked. Each leads to one router, and has the connections to VIPs whose requests come
 * from that router's MAC. So a reply returns the way its request came, and all other traffic keeps the host's routes.
 *
 *   path         for clients                            of                                   turned off by
 *   hairpin      in the NIC's own subnets               routed VIPs, and layer 2 VIPs if     reply_via_gateway = false
 *                                                       the NIC has several IPv4 subnets
 *   second NIC   that the host would answer elsewhere   the NIC's layer 2 VIPs, and routed   source_routing = false
 *                                                       VIPs if the NIC has a BGP peer
 *   main NIC     behind another of the host's NICs      the NIC's layer 2 and routed VIPs    source_routing = false
 *
 * The main NIC's path and the hairpin path of layer 2 VIPs serve clients that the host can also answer directly, so they must cost
 * little. Only nodes have them, because a path turns conntrack on. They carry only TCP: a stateful router passes UDP requests without
 * seeing replies, and may drop a large reply, which no MSS limits.
 *
 * A NIC whose key is `true` has the wider path of `hairpin-paths.ts` or `source-routing.ts` instead. Pure.
 */

import {
  BOTH_FAMILIES,
  compareIps,
  FAMILY_BITS,
  type Family,
  familyOf,
  hostPrefixOf,
  type Ip,
  type IpRange,
  ipToBytes,
  type Prefix,
  prefixContains,
  prefixesOf,
  prefixesOverlap,
  V4_LINK_LOCAL,
} from '../lib/ip.ts';
import { rangesOutside } from '../lib/ranges-outside.ts';
import { type Nic, toMatchable } from './host/nic.ts';
import { nicMatcher } from './host/nic-rules.ts';
import type { HostView } from './host/nic-selection.ts';
import { placeRange } from './host/range-placement.ts';
import {
  activeDefaultRoutes,
  derivedTable,
  type OtherNic,
  type ReturnPath,
  type SourceRoutingSettings,
} from './source-routing.ts';
import type { KernelRoute, Link } from './types.ts';

/** The kinds of links that lead to a switch. A physical NIC has no kind. */
const WIRED_KINDS: ReadonlySet<string | undefined> = new Set([
  undefined,
  'bond',
  'dsa',
  'ipvlan',
  'macvlan',
  'team',
  'vlan',
]);

export type AutomaticSettings = {
  /** The `[[interface]]` tables. */
  readonly interfaces: readonly (SourceRoutingSettings & {
    readonly sourceRouting?: boolean;
    readonly replyViaGateway?: boolean;
  })[];
  /** The addresses of the pools and of `[[address]]`. */
  readonly ranges: readonly IpRange[];
  readonly hasRoutedVips: boolean;
  /** Whether the host is a Kubernetes node, whose Service proxy tracks connections anyway. */
  readonly isNode: boolean;
  /** The IPs of the BGP peers. */
  readonly peers: readonly Ip[];
};

/** Why the host can have no automatic paths, as a text that follows "because". */
export function whyNotAutomatic(host: HostView, mask: number): string | undefined {
  if (mask === 0) return '[local] reply_mark_mask = 0';
  // Cilium forwards past netfilter, and its cluster mesh has IDs in lbd's bits.
  if (host.isCiliumNode === true) return 'this node runs Cilium';
  return undefined;
}

/** The automatic paths of the NICs that are up. Their tables avoid those of the `configured` paths. */
export function automaticPaths(
  settings: AutomaticSettings,
  host: HostView,
  { links, routes }: { readonly links: readonly Link[]; readonly routes: readonly KernelRoute[] },
  configured: readonly ReturnPath[],
): readonly ReturnPath[] {
  const parts = settings.ranges.flatMap((range) => placeRange(range, host));
  const routed = parts.filter(({ kind }) => kind === 'virtual' && settings.hasRoutedVips);
  const taken = new Set(configured.map(({ table }) => table));
  const tablesOf = (nic: Nic) =>
    settings.interfaces.filter((each) => nicMatcher([each.name])(toMatchable(nic)));
  const peersOf = (nic: Nic, family: Family) =>
    settings.peers.filter((ip) => subnetsOf(nic, family).some((subnet) => prefixContains(subnet, ip)));
  const routersOf = (nic: Nic, family: Family) => {
    const named = tablesOf(nic).find(({ gateways }) => gateways.length > 0)?.gateways ?? [];
    return [...new Set([...named, ...defaultGateways(nic, family, routes), ...peersOf(nic, family)])].filter(
      (ip) => familyOf(ip) === family && !host.ownAddresses.has(ip),
    );
  };
  const hasRouter = (nic: Nic) => BOTH_FAMILIES.some((family) => routersOf(nic, family).length > 0);
  const vipsOf = (ofParts: typeof parts, family: Family) =>
    vipPrefixes(
      ofParts.map(({ range }) => range).filter(({ first }) => familyOf(first) === family),
      host,
    );
  // The subnets of pods, containers and virtual machines are behind this host, so no request from there comes through a router.
  const outside = host.nics.filter((nic) => isWired(nic, links) || hasRouter(nic));
  const pathsOf = (nic: Nic, family: Family): readonly ReturnPath[] => {
    const { name, ifIndex } = nic;
    const [tables, subnets, routers] = [tablesOf(nic), subnetsOf(nic, family), routersOf(nic, family)];
    const viaEachRouter = (
      ofParts: typeof parts,
      more: Pick<ReturnPath, 'subnets' | 'hairpin'>,
      scope: Omit<NonNullable<ReturnPath['automatic']>, 'vips'> = {},
    ) => {
      const vips = routers.length === 0 || more.subnets.length === 0 ? [] : vipsOf(ofParts, family);
      return (vips.length === 0 ? [] : routers).map((gateway) => {
        const identity = [
          Number(more.hairpin !== undefined),
          ...new TextEncoder().encode(name),
          ...ipToBytes(gateway),
        ];
        const path = { interface: name, ifIndex, family, gateway, sharesDefaultRoute: false };
        return { ...path, ...more, table: derivedTable(identity, taken), automatic: { vips, ...scope } };
      });
    };
    const hairpin = { subnets: subnets.filter(hasRoomForClients), hairpin: { routers: [], macs: [] } };
    const local = parts.filter((part) => part.kind === 'local' && part.nic.ifIndex === ifIndex);
    // With IPv6, a link often has several prefixes, but each client is in all of them.
    const hasClientsOfOtherSubnet = family === 'v4' && hairpin.subnets.length > 1;
    const withinNic = () =>
      settings.isNode && hasClientsOfOtherSubnet && local.length > 0
        ? viaEachRouter([...local, ...routed], hairpin, { anyProtocolVips: vipsOf(routed, family) })
        : viaEachRouter(routed, hairpin);
    const acrossNics = () => {
      if (routers.length === 0) return [];
      const otherNics = withOtherSubnets(outside, subnets, family, routes, hasRouter);
      if (isSecondNic(nic, family, routes)) {
        // Each subnet costs a routing rule. With those of all NICs, the number of rules would grow quadratically.
        const otherSubnets = otherNics.flatMap((other) => (other.hasDefaultRoute ? other.subnets : []));
        const vips = peersOf(nic, family).length > 0 ? [...local, ...routed] : local;
        return viaEachRouter(vips, { subnets }, { otherSubnets });
      }
      // A VIP network with a gateway has a path of its own.
      const ofNetworks = parts.filter(
        (part) =>
          part.kind === 'network' &&
          part.network.nic?.ifIndex === ifIndex &&
          part.network.gateway === undefined,
      );
      const vips = settings.isNode && otherNics.length > 0 ? [...local, ...ofNetworks, ...routed] : [];
      return viaEachRouter(
        vips,
        { subnets },
        { otherNics, otherSubnets: otherNics.flatMap((other) => other.subnets), anyProtocolVips: [] },
      );
    };
    return [
      ...(tables.every(({ replyViaGateway }) => replyViaGateway === undefined) ? withinNic() : []),
      ...(tables.every(({ sourceRouting }) => sourceRouting === undefined) ? acrossNics() : []),
    ];
  };
  return host.nics
    .filter(({ up }) => up)
    .flatMap((nic) => BOTH_FAMILIES.flatMap((each) => pathsOf(nic, each)));
}

/** Of several IPs of one router, only the first keeps its path. A router whose MAC is unknown has none. */
export function onePathPerRouter(paths: readonly ReturnPath[]): readonly ReturnPath[] {
  const byRouter = Map.groupBy(
    paths.filter(({ automatic }) => automatic?.mac !== undefined),
    ({ ifIndex, family, hairpin, automatic }) => `${ifIndex} ${family} ${!hairpin} ${automatic?.mac}`,
  );
  return [...byRouter.values()].flatMap((ofRouter) => ofRouter.slice(0, 1));
}

function subnetsOf({ subnets }: Nic, family: Family): readonly Prefix[] {
  return subnets.filter(({ network }) => familyOf(network) === family);
}

/** Whether the NIC leads to a switch, itself or through a port if it is a bridge. */
function isWired({ ifIndex }: Nic, links: readonly Link[]): boolean {
  return links.some(
    ({ index, master, kind }) => (index === ifIndex || master === ifIndex) && WIRED_KINDS.has(kind),
  );
}

/** Those of the NICs that have room for clients outside the subnets in `own`. */
function withOtherSubnets(
  nics: readonly Nic[],
  own: readonly Prefix[],
  family: Family,
  routes: readonly KernelRoute[],
  hasRouter: (nic: Nic) => boolean,
): readonly OtherNic[] {
  const defaults = activeDefaultRoutes(family, routes);
  return nics.flatMap((nic) => {
    const subnets = subnetsOf(nic, family).filter(
      (subnet) => hasRoomForClients(subnet) && !own.some((each) => prefixesOverlap(each, subnet)),
    );
    const hasDefaultRoute = defaults.some(({ ifIndex }) => ifIndex === nic.ifIndex);
    return subnets.length === 0
      ? []
      : { name: nic.name, subnets, hasDefaultRoute, hasRouter: hasRouter(nic) };
  });
}

function isSecondNic(nic: Nic, family: Family, routes: readonly KernelRoute[]): boolean {
  const defaults = activeDefaultRoutes(family, routes);
  return defaults.length > 0 && defaults.every(({ ifIndex }) => ifIndex !== nic.ifIndex);
}

/** The gateways of all default routes on the NIC, best first. */
function defaultGateways(nic: Nic, family: Family, routes: readonly KernelRoute[]): readonly Ip[] {
  return routes
    .filter((route) => route.family === family && route.ifIndex === nic.ifIndex)
    .flatMap(({ destination, gateway, metric }) =>
      destination.length === 0 && gateway ? { gateway, metric } : [],
    )
    .sort((left, right) => left.metric - right.metric || compareIps(left.gateway, right.gateway))
    .map(({ gateway }) => gateway);
}

/** A point-to-point subnet has only the host and its router, and no router forwards link-local clients. */
function hasRoomForClients({ network, length }: Prefix): boolean {
  return FAMILY_BITS[familyOf(network)] - length > 2 && !prefixContains(V4_LINK_LOCAL, network);
}

/** The ranges as sorted prefixes that do not overlap, without the host's own addresses. */
function vipPrefixes(ranges: readonly IpRange[], { ownAddresses }: HostView): readonly Prefix[] {
  const sorted = rangesOutside(ranges, Array.from(ownAddresses.keys(), hostPrefixOf))
    .flatMap(prefixesOf)
    .sort((left, right) => compareIps(left.network, right.network) || left.length - right.length);
  const outermost: Prefix[] = [];
  for (const prefix of sorted) {
    const last = outermost.at(-1);
    if (last === undefined || !prefixContains(last, prefix.network)) outermost.push(prefix);
  }
  return outermost;
}
