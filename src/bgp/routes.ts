import { FAMILY_BITS, familyOf, formatPrefix, type Ip, type Prefix } from '../lib/ip.ts';
import type { Labels } from '../lib/label-selector.ts';

/**
 * Lists every route that this host may advertise, and why it does or does not. BGP, `lbctl` and metrics all use this one list.
 *
 * A route is advertised while it covers a VIP that is in the kernel, belongs on this host, and has an endpoint somewhere. So it is
 * advertised after its first VIP is added, and withdrawn before its last VIP is removed. Unknown inputs change nothing.
 */

/** The properties of an aggregate route that the export rules need. */
export type Aggregate = {
  /** All pools that have addresses in the aggregate. */
  readonly pools: readonly string[];
  /** Some peer gets host routes instead of the aggregate, so the host routes are listed too. */
  readonly hasParts: boolean;
};

/** A VIP, with the state that determines its BGP route. */
export type RoutedAddress = {
  readonly ip: Ip;
  readonly services: readonly string[];
  /** The prefix to advertise: an aggregate of the VIP's pool, or its host route. */
  readonly route: Prefix;
  /** Undefined for a host route. */
  readonly aggregate?: Aggregate | undefined;
  /** The labels of each Service, for `service_selector`. Empty for an `[[address]]`, and undefined if unknown. */
  readonly labels?: readonly Labels[] | undefined;
  readonly pool: string | undefined;
  /** True for a layer 2 VIP, which has one owner and is in a subnet that routers reach anyway. */
  readonly isLocal: boolean;
  /** Why the VIP does not belong on this host; undefined if it does, or if that is unknown. */
  readonly absence: string | undefined;
  /** Whether the VIP is in this host's kernel. */
  readonly isHeld: boolean;
  /** Ready endpoints on this host, for Services with externalTrafficPolicy Local; undefined for others. */
  readonly endpointsHere: number | undefined;
  /** Whether any host has a usable endpoint; undefined when lbd does not know. */
  readonly hasEndpoints: boolean | undefined;
  /** In ms since 1970. If a router cannot accept all routes, the oldest VIPs have priority. */
  readonly createdAt: number;
};

export type AdvertisableRoute = {
  readonly prefix: Prefix;
  /** The pool of the route's first VIP. */
  readonly pool: string | undefined;
  readonly isLocal: boolean;
  /** Set for an aggregate, and for a host route that replaces it for some peers. */
  readonly aggregate?: Aggregate | undefined;
  /** True for a host route that replaces an aggregate for some peers. */
  readonly isPart?: boolean;
  /** The Service labels of the route's first VIP. `service_selector` never applies to an aggregate. */
  readonly labels?: readonly Labels[] | undefined;
  /** The Services of all VIPs that the route covers, without duplicates. */
  readonly services: readonly string[];
  /** The number of ready endpoints on this host; undefined if the route covers several VIPs. */
  readonly endpoints: number | undefined;
  /** The earliest `createdAt` of the VIPs that the route covers. */
  readonly createdAt: number;
  /** Why the route is not advertised to any router; undefined if it may be advertised. */
  readonly obstacle: string | undefined;
  /** A remark for status output, such as that the route is an aggregate. */
  readonly note: string | undefined;
};

/** Returns the routes by formatted prefix, in the order of their VIPs. */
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

/** The formatted prefixes of a VIP's routes: its host route, its aggregate, or both in that order. */
export function routeKeys(address: RoutedAddress): readonly string[] {
  return aloneOf(address).keys;
}

type Keyed = { readonly key: string; readonly route: AdvertisableRoute };
type Alone = Keyed & { readonly part: Keyed | undefined; readonly keys: readonly string[] };

/** Caches each VIP's route as if it covered no other VIP. There are thousands of VIPs, and few change at a time. */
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

/** Whether routers should send the VIP's traffic to this host. */
export function isAdvertisable(address: RoutedAddress): boolean {
  return obstacleOf(address) === undefined;
}

function obstacleOf({ absence, isHeld, hasEndpoints }: RoutedAddress): string | undefined {
  if (hasEndpoints === false) return 'no endpoint is ready';
  if (absence !== undefined) return absence;
  return isHeld ? undefined : 'it is not on this host yet';
}
