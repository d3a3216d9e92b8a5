/**
 * Keeps a VIP local on a host with kube-proxy in IPVS mode after the VIP has left. IPVS sees only packets for the host itself, so
 * kube-proxy adds every VIP to `kube-ipvs0`, except where another link has it (`shouldBind` in pkg/proxy/ipvs/proxier.go). When lbd removes
 * a VIP, it is therefore not local until kube-proxy's next sync, and the connections that began on this host hang. An address would
 * keep kube-proxy from adding its own, so lbd adds a route to each VIP that it holds:
 *
 *   local 10.77.0.200 dev lbd-ipvs proto 108 scope host metric 108
 *   local fd77::200   dev lo       proto 108 metric 108 expires 300sec
 *
 * The routes outlast lbd, because connections survive its stop, but they expire. IPv4 routes do so with the only address of their link,
 * as in `source-routes.ts`. IPv6 needs a link that is up.
 */

import { FAMILY_BITS, familyOf, type Ip } from '../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { IfIndex, KernelRoute, RouteRequest } from '../types.ts';
import { SOURCE_ROUTES } from './source-routes.ts';

/** How long a route outlasts its VIP, or lbd. Ten times kube-proxy's default `syncPeriod`. */
export const IPVS_ROUTE_LIFETIME_S = 300;

/** Ranks below the routes of addresses, so that these still choose the source of the host's own connections. */
const METRIC = 108;
const LOOPBACK = 1 as IfIndex;

/** The VIPs that have a route, each with the time to remove it. NEVER while this host holds the VIP. */
export type IpvsRoutes = ReadonlyMap<Ip, Instant>;

/** Whether kube-proxy serves a VIP; undefined while lbd does not know. */
export type IsProxied = (ip: Ip) => boolean | undefined;

/** The routes to have now. A route is removed with its Service, because no filter then protects the host's own ports at that address. */
export function nextIpvsRoutes(
  previous: IpvsRoutes,
  held: Iterable<Ip>,
  isProxied: IsProxied,
  now: Instant,
): IpvsRoutes {
  const routes = new Map<Ip, Instant>();
  for (const [ip, previousEnd] of previous) {
    const end = previousEnd === NEVER ? after(now, IPVS_ROUTE_LIFETIME_S * 1_000) : previousEnd;
    if (now < end && isProxied(ip) !== false) routes.set(ip, end);
  }
  for (const ip of held) if (routes.has(ip) || isProxied(ip) === true) routes.set(ip, NEVER);
  return routes;
}

/** Adding an existing route fails with EEXIST, but renews an IPv6 route (fib6_add_rt2node in net/ipv6/ip6_fib.c). */
export function ipvsRoute(kind: RouteRequest['kind'], link: IfIndex, vip: Ip): RouteRequest {
  const family = familyOf(vip);
  const destination = { network: vip, length: FAMILY_BITS[family] };
  const route = { kind, destination, isLocal: true, metric: METRIC, ...SOURCE_ROUTES } as const;
  return family === 'v4'
    ? { ...route, ifIndex: link }
    : { ...route, ifIndex: LOOPBACK, expiresSeconds: IPVS_ROUTE_LIFETIME_S };
}

/** The VIPs of these routes, among all of lbd's local routes. */
export function vipsOfIpvsRoutes(routes: readonly KernelRoute[]): readonly Ip[] {
  return routes
    .filter(({ table, protocol }) => table === SOURCE_ROUTES.table && protocol === SOURCE_ROUTES.protocol)
    .flatMap(({ metric, destination }) => (metric === METRIC ? [destination.network] : []));
}
