/**
 * Lets the host reach its own VIP through `loadBalancerSourceRanges`. A secondary address's local route has the primary address as its
 * source (fib_add_ifaddr in net/ipv4/fib_frontend.c), which is link-local (`anchor.ts`). If the ranges reject that, lbd prepends a route
 * with the host's own address:
 *
 *   local 10.77.0.200 dev lbd-source proto 108    scope host src 10.77.0.12
 *   local 10.77.0.200 dev eth0       proto kernel scope host src 169.254.255.108
 *
 * A route that outlived its VIP would keep the host from reaching the next owner (safety rule 2), and IPv4 routes cannot expire. But
 * the kernel deletes a link's routes with its last address (fib_inetaddr_event). So these routes use a dedicated link, which stays
 * down, and whose only address expires with the VIPs.
 *
 * The route makes the VIP local on that link instead of the NIC, which breaks strong-host firewall rules and servers that check the
 * incoming interface. So no other VIP gets one.
 */

import { FAMILY_BITS, familyOf, type Ip, type Prefix, prefixContains, prefixOf } from '../../lib/ip.ts';
import { compareOwnAddresses } from '../host/address-order.ts';
import { type HostView, selectNic } from '../host/nic-selection.ts';
import { RT_SCOPE_UNIVERSE, RT_TABLE_LOCAL } from '../netlink/netlink-constants.ts';
import {
  type AddressRequest,
  type IfIndex,
  type KernelAddress,
  LBD_PROTOCOL,
  type RouteRequest,
} from '../types.ts';
import { ANCHOR_IP, anchorRequest } from './anchor.ts';

export const SOURCE_ROUTES = { table: RT_TABLE_LOCAL, protocol: LBD_PROTOCOL };

/**
 * The host's addresses that the VIP's source ranges admit. `unknown`: lbd does not know the VIP's Services yet. It keeps a route that the
 * previous process left, and adds none.
 */
export type SourceRouteNeed = readonly Ip[] | 'unknown';

/** Whether a Service's source ranges admit this host, but not the anchor. */
export function needsSourceRoute(sourceRanges: readonly Prefix[], ownIps: readonly Ip[]): boolean {
  return sourcesInsteadOfAnchor(sourceRanges, ownIps).length > 0;
}

/** Those of `ownIps` that the ranges admit, or none if they admit the anchor. An empty list stands for ranges that lbd could not read. */
export function sourcesInsteadOfAnchor(
  sourceRanges: readonly Prefix[],
  ownIps: readonly Ip[],
): readonly Ip[] {
  if (sourceRanges.length === 0) return ownIps;
  const admits = (ip: Ip) => sourceRanges.some((range) => prefixContains(range, ip));
  return admits(ANCHOR_IP) ? [] : ownIps.filter(admits);
}

/** The addresses among which `sourceOf()` chooses for a VIP: those on its NIC, or else all. */
export function possibleSources(vip: Ip, host: HostView): readonly Ip[] {
  const selection = selectNic(vip, host);
  const name = selection.kind === 'nic' ? selection.nic.name : undefined;
  const all = [...host.ownAddresses].filter(([ip]) => familyOf(ip) === 'v4');
  const onNic = all.filter(([, nic]) => nic === name);
  return (onNic.length > 0 ? onNic : all).map(([ip]) => ip);
}

/** The lifetime of the helper link's address, as a fraction of the VIPs' lifetime. Every VIP has at least this much time left. */
const MIN_REMAINING_FRACTION = 0.75;

/** The request that adds or renews the only address of lbd's helper link. The kernel deletes the link's routes when the address expires. */
export function keepaliveRequest(link: IfIndex, lifetimeMs: number): AddressRequest {
  const validSeconds = Math.ceil((MIN_REMAINING_FRACTION * lifetimeMs) / 1000);
  return anchorRequest(link, lifetimeMs === 0 ? Number.POSITIVE_INFINITY : validSeconds);
}

export function sourceRoute(kind: RouteRequest['kind'], link: IfIndex, vip: Ip, source: Ip): RouteRequest {
  const destination = { network: vip, length: FAMILY_BITS.v4 };
  return { kind, ifIndex: link, destination, source, isLocal: true, ...SOURCE_ROUTES };
}

/** Whether this is a global IPv4 address. */
export function canBeSource({ ip, scope }: KernelAddress): boolean {
  return familyOf(ip) === 'v4' && scope === RT_SCOPE_UNIVERSE;
}

/** The source address for the host's connections to a VIP: one in the VIP's subnet, or else one on its NIC, or else any. */
export function sourceOf(
  { ip, ifIndex }: Pick<KernelAddress, 'ip' | 'ifIndex'>,
  candidates: readonly KernelAddress[],
): Ip | undefined {
  const ordered = candidates.toSorted(compareOwnAddresses);
  const onSameNic = ordered.filter((own) => own.ifIndex === ifIndex);
  const inSameSubnet = onSameNic
    .filter((own) => prefixContains(prefixOf(own.ip, own.prefixLength), ip))
    .sort((left, right) => right.prefixLength - left.prefixLength);
  return (inSameSubnet[0] ?? onSameNic[0] ?? ordered[0])?.ip;
}
