/**
 * Lists every route that this host may advertise, and why it does or does not. BGP, `lbctl` and metrics all use this one list.
 *
 * A route is advertised while it covers a usable VIP: one that is in the kernel, belongs on this host, and has an endpoint on any
 * host. So a route appears after its first VIP is added, and is withdrawn before its last VIP is removed. Unknown inputs change
 * nothing.
 *
 * A router that does not read delays the removal of a VIP only briefly. When a layer 2 VIP with `local = true` moves, the new owner
 * advertises before the previous one withdraws.
 */

import { FAMILY_BITS, familyOf, formatPrefix, hostPrefixOf, type Ip, type Prefix } from '../lib/ip.ts';
import type { Labels } from '../lib/label-selector.ts';

/** The properties of an aggregate route that the export rules need. */
export type Aggregate = {
  /** All pools that have addresses in the aggregate. */
  readonly pools: readonly string[];
  /** True if some peer gets the VIPs' host routes instead of this aggregate, so that both forms must be generated. */
  readonly needsHostRoutes: boolean;
};

/** A VIP, with the state that determines its BGP route. */
export type RoutedAddress = {
  readonly ip: Ip;
  readonly services: readonly string[];
  /** The prefix to advertise: an aggregate of the VIP's pool, or its host route. */
  readonly route: Prefix;
  /** Set if `route` is an aggregate; undefined if it is the VIP's host route. */
  readonly aggregate?: Aggregate | undefined;
  /** The labels of each Service, for `service_selector`. Empty for an `[[address]]`, and undefined if unknown. */
  readonly labels?: readonly Labels[] | undefined;
  readonly pool: string | undefined;
  /** True for a layer 2 VIP, which has one owner and is in a subnet that routers reach anyway. */
  readonly isLayer2: boolean;
  /** Why this host should not serve or advertise the VIP. Undefined if no reason is known. */
  readonly absenceReason: string | undefined;
  readonly isInKernel: boolean;
  /** Ready endpoints on this host, for Services with externalTrafficPolicy Local; undefined for others. */
  readonly localEndpointCount: number | undefined;
  /** Whether any host has a usable endpoint; undefined when lbd does not know. */
  readonly hasEndpoints: boolean | undefined;
  /** When the VIP's Service was created, in ms since 1970. If a router cannot accept all routes, the oldest have priority. */
  readonly createdAt: number;
};

export type AdvertisableRoute = {
  readonly prefix: Prefix;
  /** The pool of the route's VIP. For an aggregate, the pool of the first VIP that it covers. */
  readonly pool: string | undefined;
  readonly isLayer2: boolean;
  /** Set for an aggregate route, and for the host routes that some peers get instead of the aggregate. */
  readonly aggregate?: Aggregate | undefined;
  /** True for a host route that replaces an aggregate for some peers. */
  readonly replacesAggregate?: boolean;
  /** The labels of the Services on the route's VIP, for `service_selector`. Not used for an aggregate. */
  readonly labels?: readonly Labels[] | undefined;
  /** The Services of all VIPs that the route covers, without duplicates. */
  readonly services: readonly string[];
  /** The number of ready endpoints on this host; undefined if the route covers several VIPs. */
  readonly endpoints: number | undefined;
  /** The earliest `createdAt` of the VIPs that the route covers. */
  readonly createdAt: number;
  /** Why the route is not advertised to any router; undefined if it may be advertised. */
  readonly withholdReason: string | undefined;
  /** A remark for status output, such as that the route is an aggregate. */
  readonly note: string | undefined;
};

/** Builds the host routes and aggregates for these VIPs. The map's keys are prefixes such as `192.0.2.1/32`, in the VIPs' order. */
export function advertisableRoutes(
  addresses: Iterable<RoutedAddress>,
): ReadonlyMap<string, AdvertisableRoute> {
  const routes = new Map<string, AdvertisableRoute>();
  const groups = new Map<string, RoutedAddress[]>();
  for (const address of addresses) {
    const { key, route, hostRoute } = singleVipRoutesOf(address);
    const group = groups.get(key);
    if (group !== undefined) group.push(address);
    else {
      routes.set(key, route);
      if (isAggregated(address)) groups.set(key, [address]);
    }
    if (hostRoute !== undefined) routes.set(hostRoute.key, hostRoute.route);
  }
  for (const [key, group] of groups) {
    const [first] = group;
    if (first !== undefined && group.length > 1) routes.set(key, toRoute(first, group));
  }
  return routes;
}

/** The formatted prefixes of a VIP's routes: its host route, its aggregate, or both in that order. */
export function routeKeys(address: RoutedAddress): readonly string[] {
  return singleVipRoutesOf(address).keys;
}

type KeyedRoute = { readonly key: string; readonly route: AdvertisableRoute };
type SingleVipRoutes = KeyedRoute & {
  readonly hostRoute: KeyedRoute | undefined;
  readonly keys: readonly string[];
};

/** Caches the routes computed for each VIP alone, before aggregates are merged. There are thousands of VIPs, and few change at a time. */
const routeCache = new WeakMap<RoutedAddress, SingleVipRoutes>();

function singleVipRoutesOf(address: RoutedAddress): SingleVipRoutes {
  const cached = routeCache.get(address);
  if (cached !== undefined) return cached;
  const key = formatPrefix(address.route);
  const hostRoute = address.aggregate?.needsHostRoutes === true ? hostRouteOf(address) : undefined;
  const keys = hostRoute === undefined ? [key] : [hostRoute.key, key];
  const vipRoutes = { key, route: toRoute(address, [address]), hostRoute, keys };
  routeCache.set(address, vipRoutes);
  return vipRoutes;
}

function hostRouteOf(address: RoutedAddress): KeyedRoute {
  const { ip } = address;
  const asHostRoute = { ...address, route: hostPrefixOf(ip) };
  return {
    key: formatPrefix(asHostRoute.route),
    route: { ...toRoute(asHostRoute, [asHostRoute]), replacesAggregate: true },
  };
}

function isAggregated({ route: { network, length } }: RoutedAddress): boolean {
  return length < FAMILY_BITS[familyOf(network)];
}

function toRoute(first: RoutedAddress, group: readonly RoutedAddress[]): AdvertisableRoute {
  const { route, pool, isLayer2, aggregate, labels } = first;
  const isSingleVip = group.length === 1 && first.ip === route.network;
  const withholdReasons = group.map(withholdReasonOf);
  return {
    prefix: route,
    pool,
    isLayer2,
    aggregate,
    labels,
    services: isSingleVip ? first.services : [...new Set(group.flatMap(({ services }) => services))],
    endpoints: isSingleVip ? first.localEndpointCount : undefined,
    createdAt: group.reduce((earliest, { createdAt }) => Math.min(earliest, createdAt), first.createdAt),
    withholdReason: withholdReasons.includes(undefined) ? undefined : withholdReasons[0],
    note: isSingleVip || pool === undefined ? undefined : `aggregate of pool ${pool}`,
  };
}

/** Whether routers should send the VIP's traffic to this host. */
export function isAdvertisable(address: RoutedAddress): boolean {
  return withholdReasonOf(address) === undefined;
}

function withholdReasonOf({ absenceReason, isInKernel, hasEndpoints }: RoutedAddress): string | undefined {
  if (hasEndpoints === false) return 'no endpoint is ready';
  if (absenceReason !== undefined) return absenceReason;
  return isInKernel ? undefined : 'it is not on this host yet';
}
