import { FAMILY_BITS, familyOf, type Ip, prefixContains, prefixOf } from '../../lib/ip.ts';
import { IFA_F_SECONDARY, RT_SCOPE_UNIVERSE, RT_TABLE_LOCAL } from '../netlink/netlink-constants.ts';
import {
  type AddressRequest,
  type IfIndex,
  type KernelAddress,
  LBD_PROTOCOL,
  type RouteRequest,
} from '../types.ts';
import { anchorOn } from './anchor.ts';

/**
 * Makes the host connect to its own VIPs from its own address. The kernel gives the local route of a secondary address the primary one
 * as its source (fib_add_ifaddr in net/ipv4/fib_frontend.c), and that is the anchor. So lbd puts a second route in front of it:
 *
 *   local 10.77.0.200 dev lbd-source proto 108    scope host src 10.77.0.12
 *   local 10.77.0.200 dev eth0       proto kernel scope host src 169.254.255.108
 *
 * A route that outlived its VIP would keep the host from reaching the next owner (safety rule 2), and IPv4 routes have no lifetime. But
 * the kernel deletes all routes over a link when that loses its last address (fib_inetaddr_event). So these routes use a link of their
 * own, which stays down, and whose only address expires with the VIPs. Pure.
 */

export const SOURCE_ROUTES = { table: RT_TABLE_LOCAL, protocol: LBD_PROTOCOL };

/** VIPs are renewed in turns, and each has at least this part of its lifetime left. */
const LIFETIME_LEFT = 0.75;

/** Adds or renews the address that keeps the routes alive. `lifetimeMs`: that of VIPs, 0 if they are permanent. */
export function keepRoutes(link: IfIndex, lifetimeMs: number): AddressRequest {
  const validSeconds = Math.ceil((LIFETIME_LEFT * lifetimeMs) / 1000);
  return anchorOn(link, lifetimeMs === 0 ? Number.POSITIVE_INFINITY : validSeconds);
}

export function sourceRoute(kind: RouteRequest['kind'], link: IfIndex, vip: Ip, source: Ip): RouteRequest {
  const destination = { network: vip, length: FAMILY_BITS.v4 };
  return { kind, ifIndex: link, destination, source, isLocal: true, ...SOURCE_ROUTES };
}

/** Whether the kernel may choose the address as a source for other hosts. */
export function isPrimary({ ip, scope, flags }: KernelAddress): boolean {
  return familyOf(ip) === 'v4' && scope === RT_SCOPE_UNIVERSE && (flags & IFA_F_SECONDARY) === 0;
}

/** The address from which the host would reach the VIP on another host: one in its subnet, else one of the NIC, else any. */
export function sourceOf(
  { ip, ifIndex }: Pick<KernelAddress, 'ip' | 'ifIndex'>,
  primaries: readonly KernelAddress[],
): Ip | undefined {
  const ofNic = primaries.filter((own) => own.ifIndex === ifIndex);
  const near = ofNic
    .filter((own) => prefixContains(prefixOf(own.ip, own.prefixLength), ip))
    .sort((left, right) => right.prefixLength - left.prefixLength);
  return (near[0] ?? ofNic[0] ?? primaries[0])?.ip;
}
