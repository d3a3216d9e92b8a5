/**
 * A cache of the kernel's links, addresses and routes. Notifications update the links and addresses. Routes are dumped again after
 * any possible change (`routesStale`), because the kernel silently drops IPv4 routes when a link goes down or a source address is
 * removed (fib_sync_down_dev, fib_sync_down_addr in net/ipv4/fib_semantics.c). `host-routes.ts` and `pod-links.ts` have the
 * exceptions. The state is mutable, because a host may hold 10,000 addresses.
 */

import {
  FAMILY_BITS,
  familyOf,
  formatPrefix,
  type Ip,
  LINK_LOCAL,
  type Prefix,
  prefixContains,
  prefixOf,
} from '../../lib/ip.ts';
import type { NetlinkMessage } from '../netlink/netlink-codec.ts';
import {
  IFA_F_NOPREFIXROUTE,
  IFA_F_SECONDARY,
  IFA_F_TENTATIVE,
  RT_TABLE_LOCAL,
  RT_TABLE_MAIN,
  RTN_UNICAST,
  RTPROT_KERNEL,
} from '../netlink/netlink-constants.ts';
import { ALL_TABLES, type RouteFilter } from '../netlink/netlink-requests.ts';
import { coveringPrefixes } from '../routed/bypass.ts';
import { isRoutedLink } from '../routed/routed-link.ts';
import { type IfIndex, type KernelAddress, type KernelRoute, LBD_PROTOCOL, type Link } from '../types.ts';
import { HostRoutes } from './host-routes.ts';
import { isLinkUp } from './link-damping.ts';
import { type NextHop, NextHops } from './next-hops.ts';
import { mayBePodGateway, type PodLinkSet, PodLinks } from './pod-links.ts';
import { isProxyLink } from './proxy-links.ts';

/** Identifies an address, as in `2 192.0.2.10/24`. A NIC can have one IP several times, with different prefix lengths or peers. */
export type AddressKey = string & { readonly __brand: 'AddressKey' };

export function addressKey({
  ifIndex,
  ip,
  prefixLength,
  peer,
}: Pick<KernelAddress, 'ifIndex' | 'ip' | 'prefixLength'> & { readonly peer?: Ip | undefined }): AddressKey {
  const ipWithPeer = peer === undefined ? ip : `${ip} peer ${peer}`;
  return `${ifIndex} ${ipWithPeer}/${prefixLength}` as AddressKey;
}

/** What a netlink notification is about: one address, one link, or the routes as a whole. */
export type ChangeSubject = AddressKey | `link ${number}` | 'routes';

/** The links, addresses or routes that a notification may affect. Link and address changes may also remove routes. */
export function subjectsOf(message: NetlinkMessage): readonly ChangeSubject[] {
  if (message.kind === 'link') return [linkSubject(message.link), 'routes'];
  if (message.kind === 'address') return [addressKey(message.address), 'routes'];
  return message.kind === 'route' ? ['routes'] : [];
}

export function linkSubject({ index }: Pick<Link, 'index'>): ChangeSubject {
  return `link ${index}`;
}

export type KernelState = {
  readonly links: ReadonlyMap<IfIndex, Link>;
  readonly addresses: ReadonlyMap<AddressKey, KernelAddress>;
  readonly v6Count: number;
  /** Which of the links lead to pods. They are cached with their addresses and routes, but `KernelChanges` leaves them out. */
  readonly podLinks?: PodLinkSet;
  /** The main table's default and on-link unicast routes, one entry per next hop. Excludes the many routes on lbd's dummy link. */
  readonly routes: readonly KernelRoute[];
  /** The gateways of the host's static, DHCP and router advertisement routes, including non-default routes. */
  readonly nextHops?: ReadonlySet<Ip>;
  /** The next hops of routing daemons' routes: routers and other nodes. */
  readonly daemonNextHops?: readonly NextHop[];
  /** The main table's routes that cover a whole aggregate (a prefix that summarises routed VIPs). Excludes routes on lbd's dummy link. */
  readonly coveringRoutes?: readonly KernelRoute[];
  /** The routes that lbd itself creates on its dummy link. */
  readonly ownRoutes: readonly KernelRoute[];
  /** The routes that the kernel creates for the prefixes of routed VIPs, without /128 routes. Undefined while a route dump is pending. */
  readonly connectedRoutes: readonly KernelRoute[] | undefined;
  /** The IPv6 VIPs on lbd's dummy link that have a /128 route in the kernel. A route can briefly exist without its address. */
  readonly hostRoutes: ReadonlySet<AddressKey>;
};

/** A batch of kernel changes. If an object changed several times, only its last state is included. */
export type KernelChanges = {
  readonly links: { readonly present: readonly Link[]; readonly gone: readonly Link[] };
  /** How often each link went up or down, even if it ended in its previous state. */
  readonly linkTransitions?: ReadonlyMap<IfIndex, number>;
  /** The changed addresses: `present` if added, changed or renewed by another program, and `gone` if removed. */
  readonly addresses: { readonly present: readonly KernelAddress[]; readonly gone: readonly KernelAddress[] };
  /** Set if any of the routes or next hops in `KernelState` changed, other than the routes to pods. */
  readonly routesChanged: boolean;
  /** Set if another program deleted one of lbd's routes from the local table. */
  readonly hasLostLocalRoute?: true;
  /** Identifies the program that changed each link, address or route, by its netlink port ID. The kernel does not always report it. */
  readonly changedBy?: ReadonlyMap<ChangeSubject, number>;
};

export const NO_KERNEL_CHANGES: KernelChanges = {
  links: { present: [], gone: [] },
  addresses: { present: [], gone: [] },
  routesChanged: false,
};

/** A complete dump of the kernel's state, which replaces the cached state. */
export type KernelDump = {
  readonly links: readonly Link[];
  readonly addresses: readonly KernelAddress[];
  readonly routes: readonly KernelRoute[];
};

export class KernelStateCache implements KernelState {
  readonly #ownRouteFilter: RouteFilter | undefined;
  readonly #links = new Map<IfIndex, Link>();
  readonly #addresses = new Map<AddressKey, KernelAddress>();
  #v6Count = 0;
  #routes: readonly KernelRoute[] = [];
  readonly #podLinks: PodLinks;
  /** `#routes` followed by the routes to pods, and the two lists that this was made from. */
  #allRoutes: Readonly<Record<'all' | 'ofHost' | 'ofPods', readonly KernelRoute[]>> | undefined;
  #ownRoutes: readonly KernelRoute[] = [];
  #coveringRoutes: readonly KernelRoute[] = [];
  /** The destinations whose routes lbd also caches: every prefix that covers an aggregate of routed VIPs, as text. */
  #coveringPrefixes: ReadonlySet<string> = new Set();
  #connectedRoutes: readonly KernelRoute[] = [];
  #connectedPrefixes: ReadonlySet<string> = new Set();
  /** The `replacementKey()` of each route from the last dump that is not on lbd's dummy link. */
  #replacementKeys: ReadonlySet<string> = new Set();
  readonly #hostRoutes = new HostRoutes<AddressKey>();
  readonly #nextHops = new NextHops();
  /** True if the routes on lbd's dummy link cannot have changed since the last dump. */
  #areOwnRoutesFresh = true;
  /** A fingerprint of the last route dump. Undefined forces the next dump to count as a change. */
  #routesSignature: string | undefined = '';
  #routesStale = false;
  /** True if the routes on lbd's dummy link need a new dump. They have their own flag, because other routes may change constantly. */
  #ownRoutesStale = false;
  #hasLostRoute = false;
  #hasLostLocalRoute = false;
  #routesChanged = false;
  /** The links that changed since `takeChanges()`, each with its last value. */
  #changedLinks = new Map<IfIndex, Link>();
  #changedAddresses = new Map<AddressKey, KernelAddress>();
  #changerPortIds = new Map<ChangeSubject, number>();
  #linkTransitions = new Map<IfIndex, number>();
  readonly #isOwnPort: (portId: number) => boolean;

  /**
   * `ownRoutes` selects the routes that lbd creates, if any. `isOwnPort` recognises lbd's own netlink sockets in notifications.
   * A link for which `isLinkNeeded` returns true never counts as a pod's.
   */
  constructor(
    ownRoutes?: RouteFilter,
    isOwnPort: (portId: number) => boolean = () => false,
    isLinkNeeded: (link: Link) => boolean = () => true,
  ) {
    this.#podLinks = new PodLinks(isLinkNeeded);
    this.#ownRouteFilter = ownRoutes;
    this.#isOwnPort = isOwnPort;
  }

  get links(): ReadonlyMap<IfIndex, Link> {
    return this.#links;
  }

  get addresses(): ReadonlyMap<AddressKey, KernelAddress> {
    return this.#addresses;
  }

  get v6Count(): number {
    return this.#v6Count;
  }

  get routes(): readonly KernelRoute[] {
    const [ofHost, ofPods] = [this.#routes, this.#podLinks.routes];
    if (this.#allRoutes?.ofHost !== ofHost || this.#allRoutes.ofPods !== ofPods)
      this.#allRoutes = { all: [...ofHost, ...ofPods], ofHost, ofPods };
    return this.#allRoutes.all;
  }

  get podLinks(): PodLinkSet {
    return this.#podLinks;
  }

  /** Whether the routes to pods have changed since the last call. */
  takePodRoutesChanged(): boolean {
    return this.#podLinks.takeRoutesChanged();
  }

  /** Turns the pods' links for which `isLinkNeeded` has become true into ordinary links. */
  recheckPodLinks(): void {
    for (const ifIndex of this.#podLinks.needed()) this.#makeOrdinary(ifIndex);
  }

  get nextHops(): ReadonlySet<Ip> {
    return this.#nextHops.all;
  }

  get daemonNextHops(): readonly NextHop[] {
    return this.#nextHops.daemonHops;
  }

  get coveringRoutes(): readonly KernelRoute[] {
    return this.#coveringRoutes;
  }

  get ownRoutes(): readonly KernelRoute[] {
    return this.#ownRoutes;
  }

  get connectedRoutes(): readonly KernelRoute[] | undefined {
    return this.#areOwnRoutesFresh ? this.#connectedRoutes : undefined;
  }

  get hostRoutes(): ReadonlySet<AddressKey> {
    return this.#hostRoutes.all;
  }

  /** Starts caching the routes that contain these aggregate prefixes. Returns whether the routes must be dumped again. */
  trackAggregates(aggregates: Iterable<Prefix>): boolean {
    const covering = coveringPrefixes(aggregates);
    if (covering.size === this.#coveringPrefixes.size && covering.isSubsetOf(this.#coveringPrefixes))
      return false;
    this.#coveringPrefixes = covering;
    // Report the next route dump as a change even if it is identical, because lbd now caches a different subset of it.
    this.#routesSignature = undefined;
    return true;
  }

  /** True if routes may have changed since the last `beginRouteDump()`. */
  get routesStale(): boolean {
    return this.#routesStale;
  }

  /** True if a route on lbd's dummy link was deleted since the last `beginRouteDump()`, so lbd should restore it soon. */
  get hasLostRoute(): boolean {
    return this.#hasLostRoute;
  }

  /** Marks the routes as fresh because a route dump is starting. Any later change makes them stale again. */
  beginRouteDump(): void {
    this.#markRoutesFresh();
    this.#hostRoutes.beginDump();
    this.#nextHops.beginDump();
  }

  /** Applies one netlink message. Ignores `ack`, `done` and `overrun`, which carry no state. */
  apply(message: NetlinkMessage): void {
    if (message.kind === 'link') {
      if (message.event === 'new') this.#setLink(message.link);
      else this.#removeLink(message.link);
      if (this.#changedLinks.has(message.link.index))
        this.#recordChanger(linkSubject(message.link), message.portId);
    } else if (message.kind === 'address') {
      const key = addressKey(message.address);
      if (message.event === 'new') this.#applyAddress(key, message.address, message.portId);
      else this.#removeAddress(message.address);
      if (this.#changedAddresses.has(key)) this.#recordChanger(key, message.portId);
    } else if (message.kind === 'route') {
      for (const route of message.routes) this.#applyRoute(route, message.event === 'new', message.portId);
    }
  }

  /** Adds addresses that the kernel has accepted but not yet sent a notification for. Returns whether there were any. */
  assumePresent(addresses: readonly KernelAddress[]): boolean {
    for (const address of addresses) this.#setAddress(address);
    return addresses.length > 0;
  }

  /** Applies an address notification. lbd's own lifetime renewals are frequent and already known, so they are not reported as changes. */
  #applyAddress(key: AddressKey, reported: KernelAddress, portId: number): void {
    const cached = this.#addresses.get(key);
    const address = recogniseAddress(reported, cached);
    if (cached !== undefined && this.#isOwnPort(portId) && isSameExceptLifetime(cached, address))
      this.#addresses.set(key, address);
    else this.#setAddress(address);
  }

  #applyRoute(route: KernelRoute, exists: boolean, portId: number): void {
    if (route.table === RT_TABLE_LOCAL) return exists ? undefined : this.#onLocalRouteDeleted(route, portId);
    if (this.#podLinks.isPodRoute(route)) return this.#podLinks.applyRoute(route, exists);
    // `ip route replace` reports only the new route, which may be of a kind that lbd does not cache.
    if (exists && this.#replacementKeys.has(replacementKey(route))) this.#markRoutesStale(false);
    if (exists) this.#makeOrdinary(route.ifIndex);
    if (this.#nextHops.applyNotification(route, exists)) this.#routesChanged = true;
    if (this.#isHostRoute(route)) {
      const key = hostRouteKey(route);
      // The kernel adds and removes a /128 route together with its VIP. Report a change only if the route changed while the VIP exists.
      const hasChanged = this.#hostRoutes.applyNotification(key, exists) && this.#addresses.has(key);
      if (!hasChanged) return;
      this.#routesChanged = true;
    } else if (this.#shouldCache(route)) {
      this.#markRoutesStale(this.#isOnOwnLink(route));
      if (!exists && this.#isOnOwnLink(route)) this.#hasLostRoute = true;
    } else return;
    if (this.#isOnOwnLink(route)) this.#recordChanger('routes', portId);
  }

  /** Records that a program deleted a route from the local table: one of lbd's own, or the kernel's route for a VIP. */
  #onLocalRouteDeleted({ ifIndex, destination, protocol }: KernelRoute, portId: number): void {
    if (protocol === LBD_PROTOCOL) {
      if (this.#isOwnPort(portId)) return;
      this.#hasLostLocalRoute = true;
      this.#routesChanged = true;
      return;
    }
    // kube-router deletes other programs' local routes to an IPv6 VIP, but keeps its own. So ignore this if a service proxy has the VIP.
    const ipWithPeer = { ip: destination.network, prefixLength: destination.length };
    const proxyLinks = this.#links.values().filter(isProxyLink);
    if (proxyLinks.some(({ index }) => this.#addresses.has(addressKey({ ifIndex: index, ...ipWithPeer }))))
      return;
    for (const [key, address] of this.#addresses) {
      if (address.ifIndex !== ifIndex || address.ip !== destination.network) continue;
      if (address.protocol !== LBD_PROTOCOL || destination.length !== FAMILY_BITS[familyOf(address.ip)])
        continue;
      this.#setAddress({ ...address, hasLostRoute: true });
      this.#recordChanger(key, portId);
    }
  }

  #recordChanger(subject: ChangeSubject, portId: number): void {
    if (portId !== 0 && !this.#isOwnPort(portId)) this.#changerPortIds.set(subject, portId);
  }

  /**
   * Replaces the cache with a full dump, and returns what differs, except on pods' links and in routes that were known to be stale.
   * `allowCountdown` ignores address lifetimes that have only run down.
   */
  replaceAll(dump: KernelDump, allowCountdown = false): ReadonlySet<ChangeSubject> {
    const differences = new Set<ChangeSubject>();
    const wereRoutesCurrent = !this.#routesStale && this.#routesSignature !== undefined;
    const links = new Set(dump.links.map((link) => link.index));
    for (const link of [...this.#links.values()]) {
      if (links.has(link.index)) continue;
      if (!this.#podLinks.has(link.index)) differences.add(linkSubject(link));
      this.#removeLink(link);
    }
    for (const link of dump.links) if (this.#setLink(link)) differences.add(linkSubject(link));
    for (const route of dump.routes) if (!this.#podLinks.isPodRoute(route)) this.#makeOrdinary(route.ifIndex);
    const addresses = new Set(dump.addresses.map(addressKey));
    for (const [key, address] of [...this.#addresses]) {
      if (addresses.has(key)) continue;
      if (!this.#podLinks.has(address.ifIndex)) differences.add(key);
      this.#removeAddress(address);
    }
    for (const dumped of dump.addresses) {
      const cached = this.#addresses.get(addressKey(dumped));
      // Another program may have cleared IFA_PROTO on lbd's address. An unchanged creation time shows that it is still the same address.
      const isSame = cached?.addedCs !== undefined && cached.addedCs === dumped.addedCs;
      const address = isSame ? recogniseAddress(dumped, cached) : dumped;
      if (cached !== undefined && sameAddress(cached, address, allowCountdown)) continue;
      this.#setAddress(address);
      // A tentative address is not a missed notification, because the kernel reports it only after DAD (addrconf_dad_completed).
      if ((address.flags & IFA_F_TENTATIVE) === 0 && !this.#podLinks.has(address.ifIndex))
        differences.add(addressKey(address));
    }
    this.#podLinks.replaceRoutes(dump.routes);
    this.#markRoutesFresh();
    if (this.replaceRoutes(dump.routes) && wereRoutesCurrent) differences.add('routes');
    return differences;
  }

  /** Returns a filter that drops the dumped routes that lbd does not cache. This saves memory, because a host may have a million routes. */
  routeDumpFilter(): (route: KernelRoute) => boolean {
    const nextHops = new NextHops();
    return (route) => {
      const cached = nextHops.size;
      nextHops.applyNotification(route, true);
      const { destination, gateway } = route;
      if (gateway === undefined || destination.length === 0 || nextHops.size > cached) return true;
      return this.#coversAggregate(route);
    };
  }

  /** Replaces the routes with a dump, except those to pods. Returns whether they differ from the cached ones. */
  replaceRoutes(routes: readonly KernelRoute[]): boolean {
    if (this.#nextHops.replace(routes)) this.#routesChanged = true;
    // Callers are waiting for this dump of the dummy link's routes. Notify them even if no route changed.
    if (!this.#areOwnRoutesFresh && !this.#ownRoutesStale) this.#routesChanged = true;
    this.#areOwnRoutesFresh = !this.#ownRoutesStale;
    const hostRouteKeys = routes.filter((route) => this.#isHostRoute(route)).map(hostRouteKey);
    const haveHostRoutesChanged = this.#hostRoutes.replace(hostRouteKeys);
    if (haveHostRoutesChanged) this.#routesChanged = true;
    const relevant = routes.filter((route) => this.#hasKnownLink(route) && this.#shouldCache(route));
    const signature = relevant.map(routeSignature).sort().join('\n');
    if (signature === this.#routesSignature) return haveHostRoutesChanged;
    const otherRoutes = relevant.filter((route) => !this.#isOnOwnLink(route));
    this.#routes = otherRoutes.filter(isDefaultOrOnLink);
    this.#replacementKeys = new Set(otherRoutes.map(replacementKey));
    this.#coveringRoutes = otherRoutes.filter((route) => this.#coversAggregate(route));
    this.#connectedRoutes = relevant.filter((route) => this.#isConnectedRoute(route));
    this.#connectedPrefixes = new Set(
      this.#connectedRoutes.map(({ destination }) => formatPrefix(destination)),
    );
    this.#ownRoutes = relevant.filter((route) => this.#isOwnRoute(route));
    this.#routesSignature = signature;
    this.#routesChanged = true;
    return true;
  }

  takeChanges(): KernelChanges | undefined {
    const routesChanged = this.#routesChanged;
    if (this.#changedLinks.size === 0 && this.#changedAddresses.size === 0 && !routesChanged)
      return undefined;
    const links = splitByExistence(this.#changedLinks, this.#links);
    const addresses = splitByExistence(this.#changedAddresses, this.#addresses);
    this.#changedLinks = new Map();
    const changedBy = this.#changerPortIds;
    this.#changedAddresses = new Map();
    this.#changerPortIds = new Map();
    // A route change is reported only after the next route dump. Until then, remember which program made it.
    const routeChangerPort = routesChanged ? undefined : changedBy.get('routes');
    if (routeChangerPort !== undefined) this.#changerPortIds.set('routes', routeChangerPort);
    this.#routesChanged = false;
    const linkTransitions = this.#linkTransitions;
    this.#linkTransitions = new Map();
    const changes = {
      links,
      addresses,
      routesChanged,
      ...(this.#hasLostLocalRoute && { hasLostLocalRoute: true as const }),
    };
    this.#hasLostLocalRoute = false;
    return {
      ...changes,
      ...(changedBy.size === 0 ? {} : { changedBy }),
      ...(linkTransitions.size === 0 ? {} : { linkTransitions }),
    };
  }

  /** False for a dumped route whose link came or went during the dump. If that link is not a pod's, its notifications cause another dump. */
  #hasKnownLink({ ifIndex }: KernelRoute): boolean {
    return ifIndex === undefined || this.#links.has(ifIndex);
  }

  #shouldCache(route: KernelRoute): boolean {
    if (this.#podLinks.isPodRoute(route)) return false;
    if (!this.#isOnOwnLink(route)) return isDefaultOrOnLink(route) || this.#coversAggregate(route);
    return this.#isOwnRoute(route) || this.#isConnectedRoute(route);
  }

  #coversAggregate(route: KernelRoute): boolean {
    if (this.#coveringPrefixes.size === 0 || !isUnicastOfMain(route)) return false;
    return this.#coveringPrefixes.has(formatPrefix(route.destination));
  }

  #isConnectedRoute(route: KernelRoute): boolean {
    const { family, destination, protocol } = route;
    if (protocol !== RTPROT_KERNEL || destination.length === FAMILY_BITS[family]) return false;
    return isDefaultOrOnLink(route) && this.#isOnOwnLink(route);
  }

  /** Whether this is the route that the kernel creates for a /128 VIP on lbd's dummy link. */
  #isHostRoute(route: KernelRoute): boolean {
    const { family, destination, protocol } = route;
    if (family !== 'v6' || protocol !== RTPROT_KERNEL || destination.length !== FAMILY_BITS.v6) return false;
    return isDefaultOrOnLink(route) && this.#isOnOwnLink(route);
  }

  /** Requests a new route dump. `includesOwn` means that the routes on lbd's dummy link may have changed too. */
  #markRoutesStale(includesOwn: boolean): void {
    this.#routesStale = true;
    if (!includesOwn) return;
    this.#ownRoutesStale = true;
    this.#areOwnRoutesFresh = false;
  }

  #markRoutesFresh(): void {
    this.#routesStale = false;
    this.#ownRoutesStale = false;
    this.#hasLostRoute = false;
  }

  #isOwnRoute(route: KernelRoute): boolean {
    const own = this.#ownRouteFilter;
    if (own === undefined || route.protocol !== own.protocol) return false;
    if (own.table !== ALL_TABLES && own.table !== route.table) return false;
    return this.#isOnOwnLink(route);
  }

  #isOnOwnLink({ ifIndex }: Pick<KernelRoute, 'ifIndex'>): boolean {
    const link = ifIndex === undefined ? undefined : this.#links.get(ifIndex);
    return link !== undefined && isRoutedLink(link);
  }

  /** If the link has counted as a pod's, reports it as a new link. Its routes come from dumps from now on. */
  #makeOrdinary(ifIndex: IfIndex | undefined): void {
    const link = ifIndex === undefined ? undefined : this.#links.get(ifIndex);
    if (link === undefined || !this.#podLinks.has(link.index)) return;
    this.#routes = [...this.#routes, ...this.#podLinks.delete(link.index)];
    this.#routesSignature = undefined;
    this.#markRoutesStale(false);
    this.#changedLinks.set(link.index, link);
  }

  /** Returns whether that is a change to report. */
  #setLink(reported: Link): boolean {
    const cached = this.#links.get(reported.index);
    const link = recogniseLink(reported, cached);
    if (cached !== undefined && sameLink(cached, link)) return false;
    if ((cached === undefined || this.#podLinks.has(link.index)) && this.#podLinks.accepts(link)) {
      this.#links.set(link.index, link);
      this.#podLinks.set(link);
      return false;
    }
    this.#makeOrdinary(link.index);
    // The kernel drops routes when a link goes down or loses its carrier.
    if (cached !== undefined && cached.flags !== link.flags) this.#markRoutesStale(isRoutedLink(link));
    if (cached !== undefined && isLinkUp(cached) !== isLinkUp(link))
      this.#linkTransitions.set(link.index, (this.#linkTransitions.get(link.index) ?? 0) + 1);
    this.#links.set(link.index, link);
    this.#changedLinks.set(link.index, link);
    return true;
  }

  #removeLink(link: Link): void {
    if (!this.#links.has(link.index)) return;
    for (const address of this.#addresses.values()) {
      if (address.ifIndex === link.index) this.#removeAddress(address);
    }
    this.#links.delete(link.index);
    if (this.#podLinks.has(link.index)) return void this.#podLinks.delete(link.index);
    this.#changedLinks.set(link.index, link);
    this.#markRoutesStale(isRoutedLink(link));
  }

  #setAddress(address: KernelAddress): void {
    const key = addressKey(address);
    if (familyOf(address.ip) === 'v6' && !this.#addresses.has(key)) this.#v6Count += 1;
    this.#addresses.set(key, address);
    if (this.#podLinks.has(address.ifIndex)) {
      if (prefixContains(LINK_LOCAL, address.ip) || this.#isSharedGateway(address)) return;
      this.#makeOrdinary(address.ifIndex);
    }
    this.#changedAddresses.set(key, address);
    if (!this.#ownRoutesStale && this.#createsRoute(address)) this.#markRoutesStale(true);
  }

  /** Whether an ordinary veth has this single IP too, so that it is nothing new for the host. */
  #isSharedGateway(address: KernelAddress): boolean {
    return this.#vethsWith(address).some(({ index }) => !this.#podLinks.has(index));
  }

  /** If this address may be the gateway of pods, returns the veths that have it. */
  #vethsWith(address: KernelAddress): IteratorObject<Link> {
    const isVeth = (link: Link | undefined) => link?.kind === 'veth';
    if (!isVeth(this.#links.get(address.ifIndex)) || !mayBePodGateway(address)) return Iterator.from([]);
    return this.#links.values().filter((link) => {
      const copy = this.#addresses.get(addressKey({ ...address, ifIndex: link.index }));
      return isVeth(link) && copy !== undefined && mayBePodGateway(copy);
    });
  }

  /** Whether this address on lbd's dummy link makes the kernel create a prefix route. The route's notification arrives later. */
  #createsRoute({ ifIndex, ip, prefixLength, flags }: KernelAddress): boolean {
    if (prefixLength === FAMILY_BITS[familyOf(ip)] || !this.#isOnOwnLink({ ifIndex })) return false;
    if ((flags & IFA_F_NOPREFIXROUTE) !== 0 || (familyOf(ip) === 'v4' && (flags & IFA_F_SECONDARY) !== 0))
      return false;
    return !this.#connectedPrefixes.has(formatPrefix(prefixOf(ip, prefixLength)));
  }

  /**
   * Whether the address may be the source IP of a route on lbd's dummy link. The kernel removes such a route silently with the
   * address (fib_sync_down_addr in net/ipv4/fib_semantics.c). lbd's thousands of other addresses are never a route's source.
   */
  #mayBeRouteSource({ ifIndex, ip, prefixLength }: KernelAddress): boolean {
    return familyOf(ip) === 'v4' && prefixLength < FAMILY_BITS.v4 && this.#isOnOwnLink({ ifIndex });
  }

  #removeAddress(address: KernelAddress): void {
    const key = addressKey(address);
    if (!this.#addresses.delete(key)) return;
    if (familyOf(address.ip) === 'v6') this.#v6Count -= 1;
    if (this.#podLinks.has(address.ifIndex)) return;
    this.#changedAddresses.set(key, address);
    // If only pods' links still have the IP, one of them must show it.
    if (!this.#isSharedGateway(address)) {
      const [successor] = this.#vethsWith(address);
      this.#makeOrdinary(successor?.index);
    }
    if (address.protocol !== LBD_PROTOCOL || this.#mayBeRouteSource(address))
      this.#markRoutesStale(this.#isOnOwnLink(address));
  }
}

/** Recognises lbd's dummy link after another program changed its MAC. Returns the link with the original MAC, which lbd then restores. */
function recogniseLink(link: Link, cached: Link | undefined): Link {
  if (cached === undefined || !isRoutedLink(cached) || isRoutedLink(link)) return link;
  return link.kind === cached.kind ? { ...link, mac: cached.mac, hasLostMac: true } : link;
}

/**
 * Recognises lbd's address after `ip addr change` has cleared its IFA_PROTO attribute, so that lbd can repair it (inet_rtm_newaddr in
 * net/ipv4/devinet.c, inet6_addr_modify in net/ipv6/addrconf.c). A replaced address differs: the kernel first reports its removal.
 */
function recogniseAddress(address: KernelAddress, cached: KernelAddress | undefined): KernelAddress {
  if (cached?.protocol !== LBD_PROTOCOL || (address.protocol ?? LBD_PROTOCOL) !== LBD_PROTOCOL)
    return address;
  // Carry over `hasLostRoute`, because renewing an address does not restore its deleted local route.
  const reported = cached.hasLostRoute === true ? { ...address, hasLostRoute: true as const } : address;
  return reported.protocol === undefined
    ? { ...reported, protocol: LBD_PROTOCOL, hasLostProtocolTag: true }
    : reported;
}

/** Splits the changed items into those that still exist, with their current value, and those that were removed. */
function splitByExistence<Key, Value>(
  touched: ReadonlyMap<Key, Value>,
  current: ReadonlyMap<Key, Value>,
): { readonly present: readonly Value[]; readonly gone: readonly Value[] } {
  const present: Value[] = [];
  const gone: Value[] = [];
  for (const [key, last] of touched) {
    const value = current.get(key);
    if (value === undefined) gone.push(last);
    else present.push(value);
  }
  return { present, gone };
}

function hostRouteKey({ ifIndex, destination }: KernelRoute): AddressKey {
  return `${ifIndex} ${destination.network}/${destination.length}` as AddressKey;
}

function isDefaultOrOnLink(route: KernelRoute): boolean {
  return isUnicastOfMain(route) && (route.destination.length === 0 || route.gateway === undefined);
}

function isUnicastOfMain({ table, type }: KernelRoute): boolean {
  return table === RT_TABLE_MAIN && type === RTN_UNICAST;
}

/** What a route has in common with the route that it replaces (fib_table_insert in net/ipv4/fib_trie.c). */
function replacementKey({ table, destination, metric }: KernelRoute): string {
  return `${table} ${formatPrefix(destination)} ${metric}`;
}

function routeSignature(route: KernelRoute): string {
  const { destination, gateway, ifIndex, source, metric, protocol, table } = route;
  const nextHop = `via ${gateway} dev ${ifIndex} src ${source}`;
  return `${formatPrefix(destination)} ${nextHop} metric ${metric} proto ${protocol} table ${table}`;
}

function sameLink(left: Link, right: Link): boolean {
  return (
    left.name === right.name &&
    left.altNames?.join('\0') === right.altNames?.join('\0') &&
    left.flags === right.flags &&
    left.type === right.type &&
    left.mac === right.mac &&
    left.hasLostMac === right.hasLostMac &&
    left.master === right.master &&
    left.isWireless === right.isWireless &&
    left.kind === right.kind
  );
}

function sameAddress(previous: KernelAddress, current: KernelAddress, allowCountdown: boolean): boolean {
  const isSameLifetime = (previousS: number, currentS: number) =>
    previousS === currentS ||
    (allowCountdown && Number.isFinite(previousS) && currentS > 0 && currentS < previousS);
  return (
    isSameExceptLifetime(previous, current) &&
    isSameLifetime(previous.preferredSeconds, current.preferredSeconds) &&
    isSameLifetime(previous.validSeconds, current.validSeconds)
  );
}

function isSameExceptLifetime(previous: KernelAddress, current: KernelAddress): boolean {
  return (
    previous.flags === current.flags &&
    previous.scope === current.scope &&
    previous.protocol === current.protocol &&
    previous.hasLostProtocolTag === current.hasLostProtocolTag &&
    previous.hasLostRoute === current.hasLostRoute
  );
}
