/**
 * A client in a NIC's subnet reaches a routed VIP through the router, but the host would reply directly. A stateful firewall then sees
 * one direction, and drops the connection. With `reply_via_gateway = true`, the NIC has a hairpin path: a return path whose table has only the
 * gateway, for the connections whose latest request came from a router's MAC. Requests that come directly get direct replies.
 */

import { BOTH_FAMILIES, familyOf, type Ip, prefixContains } from '../lib/ip.ts';
import { toMatchable } from './host/nic.ts';
import { nicMatcher } from './host/nic-rules.ts';
import type { HostView } from './host/nic-selection.ts';
import { defaultGateway, ownIpsVia, type ReturnPath, type SourceRoutingSettings } from './source-routing.ts';
import type { KernelRoute } from './types.ts';

/** A hairpin path's routing table is this plus the interface index. It lies between the tables of NICs and those of VIP networks. */
const FIRST_HAIRPIN_TABLE = 113_000_000;

export type HairpinSettings = SourceRoutingSettings & {
  /** The IPs of the BGP peers. A firewall pair with CARP or VRRP forwards from their MACs, not from that of the shared gateway IP. */
  readonly peers: readonly Ip[];
};

/** The hairpin paths of the NICs that are up. A NIC without any gateway gets paths without one, which cause a warning. */
export function hairpinPaths(
  settings: readonly HairpinSettings[],
  host: HostView,
  routes: readonly KernelRoute[],
): readonly ReturnPath[] {
  const matchers = settings.map((each) => ({ each, matches: nicMatcher([each.name]) }));
  return host.nics.flatMap((nic) => {
    const { gateways, peers } = matchers.find(({ matches }) => matches(toMatchable(nic)))?.each ?? {};
    if (gateways === undefined || peers === undefined || !nic.up) return [];
    const { name, ifIndex } = nic;
    const paths = BOTH_FAMILIES.flatMap((family) => {
      const subnets = nic.subnets.filter(({ network }) => familyOf(network) === family);
      const gateway = gateways.find((ip) => familyOf(ip) === family) ?? defaultGateway(nic, family, routes);
      return subnets.length === 0 ? [] : [{ family, subnets, gateway, ownIps: ownIpsVia(nic, family, host) }];
    });
    const known = paths.filter(({ gateway }) => gateway !== undefined);
    // Both families get all routers, because the kernel may know a router's MAC only from the family of the BGP session.
    const routers = new Set([
      ...known.flatMap(({ gateway }) => gateway ?? []),
      ...peers.filter((ip) => nic.subnets.some((subnet) => prefixContains(subnet, ip))),
    ]);
    return (known.length > 0 ? known : paths).map((path) => ({
      ...path,
      interface: name,
      ifIndex,
      table: FIRST_HAIRPIN_TABLE + ifIndex,
      sharesDefaultRoute: false,
      hairpin: { routers: [...routers], macs: [] },
    }));
  });
}
