import { FAMILY_BITS, familyOf, formatPrefix, type Ip, type Prefix } from '../lib/ip.ts';
import type { Labels } from '../lib/label-selector.ts';

/**
 * Lists every route that this host may announce, and why it does or does not. BGP, `lbctl`, explanations and metrics all read
 * this list; none of them decides again. Pure.
 *
 * lbd announces a route while the host has an address under it that it should have, and some host has an endpoint for that
 * address. So it announces the route after the kernel has the first address, and withdraws it before lbd removes the last
 * one. What lbd does not know changes nothing.
 */

/** What the rules need to know of an aggregate. */
export type Aggregate = {
  /** All pools with addresses in it. */
  readonly pools: readonly string[];
  /** Some peer gets host routes in its place, so these are listed as well. */
  readonly hasParts: boolean;
};

/** An address of a Service, with the facts that matter to routers. */
export type RoutedAddress = {
  readonly ip: Ip;
  readonly services: readonly string[];
  /** An aggregate of its pool, or the address alone. */
  readonly route: Prefix;
  /** Undefined when the route is the address alone. */
  readonly aggregate?: Aggregate | undefined;
  /** The labels of each Service that counts for `service_selector`: none for an [[address]]. Undefined when lbd does not know. */
  readonly labels?: readonly Labels[] | undefined;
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
  /** Set for an aggregate, and for a host route that replaces it for some peers. */
  readonly aggregate?: Aggregate | undefined;
  /** It is such a host route. */
  readonly isPart?: boolean;
  /** `labels` of its first address. No `service_selector` applies to an aggregate. */
  readonly labels?: readonly Labels[] | undefined;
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
    const { key, route, part } = aloneOf(address);
    const group = groups.get(key);
    if (group !== undefined) group.push(address);
    else {
      routes.set(key, route);
      if (isPrefixOfMany(address)) groups.set(key, [address]);
    }
    if (part !== undefined) routes.set(part.key, part.route);
  }
  for (const [key, group] of groups) {
    const [first] = group;
    if (first !== undefined && group.length > 1) routes.set(key, toRoute(first, group));
  }
  return routes;
}

/** The texts of the address's routes: its host route, its aggregate, or both in this order. */
export function routeKeys(address: RoutedAddress): readonly string[] {
  return aloneOf(address).keys;
}

type Keyed = { readonly key: string; readonly route: AdvertisableRoute };
type Alone = Keyed & { readonly part: Keyed | undefined; readonly keys: readonly string[] };

/** The route of each address as if it were the only one under it. There are thousands, and few change at a time. */
const known = new WeakMap<RoutedAddress, Alone>();

function aloneOf(address: RoutedAddress): Alone {
  const before = known.get(address);
  if (before !== undefined) return before;
  const key = formatPrefix(address.route);
  const part = address.aggregate?.hasParts === true ? partOf(address) : undefined;
  const keys = part === undefined ? [key] : [part.key, key];
  const alone = { key, route: toRoute(address, [address]), part, keys };
  known.set(address, alone);
  return alone;
}

function partOf(address: RoutedAddress): Keyed {
  const { ip } = address;
  const single = { ...address, route: { network: ip, length: FAMILY_BITS[familyOf(ip)] } };
  return { key: formatPrefix(single.route), route: { ...toRoute(single, [single]), isPart: true } };
}

function isPrefixOfMany({ route: { network, length } }: RoutedAddress): boolean {
  return length < FAMILY_BITS[familyOf(network)];
}

function toRoute(first: RoutedAddress, group: readonly RoutedAddress[]): AdvertisableRoute {
  const { route, pool, isLocal, aggregate, labels } = first;
  const isAlone = group.length === 1 && first.ip === route.network;
  const obstacles = group.map(obstacleOf);
  return {
    prefix: route,
    pool,
    isLocal,
    aggregate,
    labels,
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
