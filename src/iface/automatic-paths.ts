/**
 * The return paths that lbd keeps without being asked. Each leads to one router, and has the connections to VIPs whose requests come
 * from that router's MAC. So a reply returns the way its request came, and all other traffic keeps the host's routes.
 *
 *   path         for clients                            of                                   turned off by
 *   hairpin      in the NIC's own subnets               routed VIPs                          reply_via_gateway = false
 *   second NIC   that the host would answer elsewhere   the NIC's layer 2 VIPs, and routed   source_routing = false
 *                                                       VIPs if the NIC has a BGP peer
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
} from '../lib/ip.ts';
import { rangesOutside } from '../lib/ranges-outside.ts';
import { type Nic, toMatchable } from './host/nic.ts';
import { nicMatcher } from './host/nic-rules.ts';
import type { HostView } from './host/nic-selection.ts';
import { placeRange } from './host/range-placement.ts';
import { formatMark } from './reply-marks.ts';
import {
  activeDefaultRoutes,
  derivedTable,
  type ReturnPath,
  type SourceRoutingSettings,
} from './source-routing.ts';
import type { KernelRoute } from './types.ts';

export type AutomaticSettings = {
  /** The `[[interface]]` tables. */
  readonly interfaces: readonly (SourceRoutingSettings & {
    readonly sourceRouting?: boolean;
    readonly replyViaGateway?: boolean;
  })[];
  /** The addresses of the pools and of `[[address]]`. */
  readonly ranges: readonly IpRange[];
  readonly hasRoutedVips: boolean;
  /** The IPs of the BGP peers. */
  readonly peers: readonly Ip[];
};

/** Why the host can have no automatic paths, as a text that follows "because". `foreignBits`: see `foreignMarkBits()`. */
export function whyNotAutomatic(host: HostView, mask: number, foreignBits: number): string | undefined {
  if (mask === 0) return '[local] reply_mark_mask = 0';
  // Cilium forwards past netfilter, and its cluster mesh has IDs in lbd's bits.
  if (host.isCiliumNode === true) return 'this node runs Cilium';
  if ((mask & foreignBits) !== 0)
    return `another program's routing rule tests the mark bits ${formatMark(mask)}`;
  return undefined;
}

/** The automatic paths of the NICs that are up. Their tables avoid those of the `configured` paths. */
export function automaticPaths(
  settings: AutomaticSettings,
  host: HostView,
  routes: readonly KernelRoute[],
  configured: readonly ReturnPath[],
): readonly ReturnPath[] {
  const parts = settings.ranges.flatMap((range) => placeRange(range, host));
  const routed = parts.filter(({ kind }) => kind === 'virtual' && settings.hasRoutedVips);
  const taken = new Set(configured.map(({ table }) => table));
  const pathsOf = (nic: Nic, family: Family): readonly ReturnPath[] => {
    const { name, ifIndex } = nic;
    const tables = settings.interfaces.filter((each) => nicMatcher([each.name])(toMatchable(nic)));
    const named = tables.find(({ gateways }) => gateways.length > 0)?.gateways ?? [];
    const subnets = nic.subnets.filter(({ network }) => familyOf(network) === family);
    const peers = settings.peers.filter((ip) => subnets.some((subnet) => prefixContains(subnet, ip)));
    const routers = [...new Set([...named, ...defaultGateways(nic, family, routes), ...peers])].filter(
      (ip) => familyOf(ip) === family && !host.ownAddresses.has(ip),
    );
    const viaEachRouter = (ofParts: typeof parts, more: Pick<ReturnPath, 'subnets' | 'hairpin'>) => {
      const ranges = ofParts.map(({ range }) => range).filter(({ first }) => familyOf(first) === family);
      const vips = routers.length === 0 || more.subnets.length === 0 ? [] : vipPrefixes(ranges, host);
      return (vips.length === 0 ? [] : routers).map((gateway) => {
        const identity = [
          Number(more.hairpin !== undefined),
          ...new TextEncoder().encode(name),
          ...ipToBytes(gateway),
        ];
        const path = { interface: name, ifIndex, family, gateway, sharesDefaultRoute: false };
        return { ...path, ...more, table: derivedTable(identity, taken), automatic: { vips } };
      });
    };
    const hairpin = { subnets: subnets.filter(hasRoomForClients), hairpin: { routers: [], macs: [] } };
    const local = parts.filter((part) => part.kind === 'local' && part.nic.ifIndex === ifIndex);
    return [
      ...(tables.every(({ replyViaGateway }) => replyViaGateway === undefined)
        ? viaEachRouter(routed, hairpin)
        : []),
      ...(tables.every(({ sourceRouting }) => sourceRouting === undefined) && isSecondNic(nic, family, routes)
        ? viaEachRouter(peers.length > 0 ? [...local, ...routed] : local, { subnets })
        : []),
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

/** A point-to-point subnet has only the host and its router. */
function hasRoomForClients({ network, length }: Prefix): boolean {
  return FAMILY_BITS[familyOf(network)] - length > 2;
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
