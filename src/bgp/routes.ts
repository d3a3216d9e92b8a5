import { FAMILY_BITS, familyOf, formatPrefix, type Ip, type Prefix } from '../lib/ip.ts';

/**
 * Lists every route that this host may announce, and why it does or does not. BGP, `lbctl`, explanations and metrics all read
 * this list; none of them decides again. Pure.
 *
 * lbd announces a route while the host has an address under it that it should have, and some host has an endpoint for that
 * address. So it announces the route after the kernel has the first address, and withdraws it before lbd removes the last
 * one. What lbd does not know changes nothing.
 */

/** An address of a Service, with the facts that matter to routers. */
export type RoutedAddress = {
  readonly ip: Ip;
  readonly services: readonly string[];
  /** An aggregate of its pool, or the address alone. */
  readonly route: Prefix;
  readonly pool: string | undefined;
  /** One host owns it, in a subnet that routers reach anyway. */
  readonly isLocal: boolean;
  /** Why this host should not have it; undefined when it should, or when lbd does not know. */
  readonly absence: string | undefined;
  /** The kernel of this host has it. */
  readonly isHeld: boolean;
  /** Ready endpoints on this host, for Services with externalTrafficPolicy Local; undefined for others. */
  readonly endpointsHere: number | undefined;
  /** Whether any host has a usable endpoint; undefined when lbd does not know. */
  readonly hasEndpoints: boolean | undefined;
  /** Its rank when a router has no room for all routes, lowest first. In ms since 1970: see `RoutedAddresses`. */
  readonly createdAt: number;
};

export type AdvertisableRoute = {
  readonly prefix: Prefix;
  /** The pool of the first address under the route. */
  readonly pool: string | undefined;
  readonly isLocal: boolean;
  /** The Services of all addresses under the route, without duplicates. */
  readonly services: readonly string[];
  /** `endpointsHere` of its address; undefined for a route with several addresses. */
  readonly endpoints: number | undefined;
  /** The lowest `createdAt` of the addresses under the route. */
  readonly createdAt: number;
  /** Why lbd announces it to no router; undefined when it does. */
  readonly obstacle: string | undefined;
  /** A remark, such as that the route is an aggregate. */
  readonly note: string | undefined;
};

/** The routes by the text of their prefix, in the order of the addresses. */
export function advertisableRoutes(
  addresses: Iterable<RoutedAddress>,
): ReadonlyMap<string, AdvertisableRoute> {
  const routes = new Map<string, AdvertisableRoute>();
  const groups = new Map<string, RoutedAddress[]>();
  for (const address of addresses) {
    const { key, route } = aloneOf(address);
    const group = groups.get(key);
    if (group !== undefined) group.push(address);
    else {
      routes.set(key, route);
      if (isPrefixOfMany(address)) groups.set(key, [address]);
    }
  }
  for (const [key, group] of groups) {
    const [first] = group;
    if (first !== undefined && group.length > 1) routes.set(key, toRoute(first, group));
  }
  return routes;
}

/** The text of the address's route. */
export function routeKey(address: RoutedAddress): string {
  return aloneOf(address).key;
}

type Alone = { readonly key: string; readonly route: AdvertisableRoute };

/** The route of each address as if it were the only one under it. There are thousands, and few change at a time. */
const known = new WeakMap<RoutedAddress, Alone>();

function aloneOf(address: RoutedAddress): Alone {
  const before = known.get(address);
  if (before !== undefined) return before;
  const alone = { key: formatPrefix(address.route), route: toRoute(address, [address]) };
  known.set(address, alone);
  return alone;
}

function isPrefixOfMany({ route: { network, length } }: RoutedAddress): boolean {
  return length < FAMILY_BITS[familyOf(network)];
}

function toRoute(first: RoutedAddress, group: readonly RoutedAddress[]): AdvertisableRoute {
  const { route, pool, isLocal } = first;
  const isAlone = group.length === 1 && first.ip === route.network;
  const obstacles = group.map(obstacleOf);
  return {
    prefix: route,
    pool,
    isLocal,
    services: isAlone ? first.services : [...new Set(group.flatMap(({ services }) => services))],
    endpoints: isAlone ? first.endpointsHere : undefined,
    createdAt: group.reduce((least, { createdAt }) => Math.min(least, createdAt), first.createdAt),
    obstacle: obstacles.includes(undefined) ? undefined : obstacles[0],
    note: isAlone || pool === undefined ? undefined : `aggregate of pool ${pool}`,
  };
}

/** Whether routers should send traffic for the address to this host. */
export function isAdvertisable(address: RoutedAddress): boolean {
  return obstacleOf(address) === undefined;
}

function obstacleOf({ absence, isHeld, hasEndpoints }: RoutedAddress): string | undefined {
  if (hasEndpoints === false) return 'no endpoint is ready';
  if (absence !== undefined) return absence;
  return isHeld ? undefined : 'it is not on this host yet';
}
