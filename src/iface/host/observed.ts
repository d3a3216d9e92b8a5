import { FAMILY_BITS, familyOf, formatPrefix, type Ip, type Prefix, prefixOf } from '../../lib/ip.ts';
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
import { prefixesAround } from '../routed/bypass.ts';
import { isVirtualLink } from '../routed/routed-link.ts';
import { type IfIndex, type KernelAddress, type KernelRoute, LBD_PROTOCOL, type Link } from '../types.ts';
import { HostRoutes } from './host-routes.ts';
import { isLinkUp } from './link-damping.ts';
import { type NextHop, NextHops } from './next-hops.ts';
import { isProxyLink } from './proxy-links.ts';

/**
 * The kernel's state, as its messages report it. Links and addresses follow each notification. Routes do not, except those
 * in `host-routes.ts`: the kernel drops IPv4 routes without a notification when a link goes down or a source address goes
 * (fib_sync_down_dev, fib_sync_down_addr in net/ipv4/fib_semantics.c). Whatever may have changed routes only sets
 * `routesStale`, and a new dump then replaces them.
 *
 * The state is mutable and owned by the instance, because hosts hold 10,000 addresses. Bounded by what the kernel has.
 */

/**
 * `2 192.0.2.10/24`, `2 192.0.2.10 peer 192.0.2.1/32`: one NIC may have an address more than once, with different prefix
 * lengths or peers.
 */
export type AddressKey = string & { readonly __brand: 'AddressKey' };

export function addressKey({
  ifIndex,
  ip,
  prefixLength,
  peer,
}: Pick<KernelAddress, 'ifIndex' | 'ip' | 'prefixLength'> & { readonly peer?: Ip | undefined }): AddressKey {
  const place = peer === undefined ? ip : `${ip} peer ${peer}`;
  return `${ifIndex} ${place}/${prefixLength}` as AddressKey;
}

/** What a message is about: an address, a link, or all routes together. */
export type Subject = AddressKey | `link ${number}` | 'routes';

/** What may have changed with that message. When a link goes, its addresses and routes go as well. */
export function subjectsOf(message: NetlinkMessage): readonly Subject[] {
  if (message.kind === 'link') return [linkSubject(message.link), 'routes'];
  if (message.kind === 'address') return [addressKey(message.address), 'routes'];
  return message.kind === 'route' ? ['routes'] : [];
}

export function linkSubject({ index }: Pick<Link, 'index'>): Subject {
  return `link ${index}`;
}

export type Observed = {
  readonly links: ReadonlyMap<IfIndex, Link>;
  readonly addresses: ReadonlyMap<AddressKey, KernelAddress>;
  /** How many of the addresses are IPv6. */
  readonly v6Count: number;
  /**
   * The main table's unicast routes that are default routes or have no gateway; one entry for each next hop. Routes over
   * lbd's own link are left out: there may be thousands, and they say nothing about the host.
   */
  readonly routes: readonly KernelRoute[];
  /** The routers that the host was set up to use, also for single networks. */
  readonly nextHops?: ReadonlySet<Ip>;
  /** The machines to which routing daemons send packets: routers and other nodes. */
  readonly daemonNextHops?: readonly NextHop[];
  /** The main table's unicast routes to all of an aggregate (`followAggregates()`), without those over lbd's own link. */
  readonly aroundAggregates?: readonly KernelRoute[];
  /** The routes that lbd itself makes over its own link. */
  readonly ownRoutes: readonly KernelRoute[];
  /**
   * The prefix routes that the kernel makes over lbd's own link for the addresses there, without the host routes. Undefined
   * while they may have changed since they were last read.
   */
  readonly connectedRoutes: readonly KernelRoute[] | undefined;
  /** The IPv6 addresses on lbd's own link for which the kernel has a host route. The address itself may be missing. */
  readonly hostRoutes: ReadonlySet<AddressKey>;
};

/** What changed since the last call. Of several changes of one thing, only the last counts. */
export type ObservedChanges = {
  readonly links: { readonly present: readonly Link[]; readonly gone: readonly Link[] };
  /** How often each link went up or down, even if it is now as it was before. */
  readonly linkTransitions?: ReadonlyMap<IfIndex, number>;
  /** `present` holds new and altered ones, and those that another program renewed. */
  readonly addresses: { readonly present: readonly KernelAddress[]; readonly gone: readonly KernelAddress[] };
  readonly routesChanged: boolean;
  /** Another program deleted one of lbd's routes in the local table. */
  readonly hasLostLocalRoute?: true;
  /**
   * The netlink ports of the programs that asked for changes of links, addresses and routes over lbd's own link, without
   * lbd itself. For some changes the kernel names no port.
   */
  readonly askedBy?: ReadonlyMap<Subject, number>;
};

/** A complete dump, which replaces what was known. */
export type KernelDump = {
  readonly links: readonly Link[];
  readonly addresses: readonly KernelAddress[];
  readonly routes: readonly KernelRoute[];
};

export class ObservedState implements Observed {
  readonly #ownRouteFilter: RouteFilter | undefined;
  readonly #links = new Map<IfIndex, Link>();
  readonly #addresses = new Map<AddressKey, KernelAddress>();
  #v6Count = 0;
  #routes: readonly KernelRoute[] = [];
  #ownRoutes: readonly KernelRoute[] = [];
  #aroundAggregates: readonly KernelRoute[] = [];
  /** The destinations of such routes, as text. */
  #around: ReadonlySet<string> = new Set();
  #connectedRoutes: readonly KernelRoute[] = [];
  #connectedPrefixes: ReadonlySet<string> = new Set();
  readonly #hostRoutes = new HostRoutes<AddressKey>();
  readonly #nextHops = new NextHops();
  /** Nothing has happened since the last dump that may have changed routes over lbd's own link. */
  #routesCurrent = true;
  /** Of the last dump; undefined: the next one differs in any case. */
  #routesSignature: string | undefined = '';
  #routesStale = false;
  /** Like `#routesStale`, but only for routes over lbd's own link: other routes of the host may change all the time. */
  #ownRoutesStale = false;
  #hasLostRoute = false;
  #hasLostLocalRoute = false;
  #routesChanged = false;
  /** What changed since `takeChanges()`, with its last value. */
  #touchedLinks = new Map<IfIndex, Link>();
  #touchedAddresses = new Map<AddressKey, KernelAddress>();
  #askedBy = new Map<Subject, number>();
  #linkTransitions = new Map<IfIndex, number>();
  readonly #isOwnPort: (portId: number) => boolean;

  /**
   * `ownRoutes`: the table and protocol of the routes that lbd makes; undefined when it makes none. `isOwnPort`: whether
   * that netlink port is lbd's own.
   */
  constructor(ownRoutes?: RouteFilter, isOwnPort: (portId: number) => boolean = () => false) {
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
    return this.#routes;
  }

  get nextHops(): ReadonlySet<Ip> {
    return this.#nextHops.all;
  }

  get daemonNextHops(): readonly NextHop[] {
    return this.#nextHops.ofDaemons;
  }

  get aroundAggregates(): readonly KernelRoute[] {
    return this.#aroundAggregates;
  }

  get ownRoutes(): readonly KernelRoute[] {
    return this.#ownRoutes;
  }

  get connectedRoutes(): readonly KernelRoute[] | undefined {
    return this.#routesCurrent ? this.#connectedRoutes : undefined;
  }

  get hostRoutes(): ReadonlySet<AddressKey> {
    return this.#hostRoutes.all;
  }

  /** Replaces the aggregates for `aroundAggregates`. Returns whether a new dump of the routes is necessary. */
  followAggregates(aggregates: Iterable<Prefix>): boolean {
    const around = prefixesAround(aggregates);
    if (around.size === this.#around.size && around.isSubsetOf(this.#around)) return false;
    this.#around = around;
    // The same routes can now mean something else.
    this.#routesSignature = undefined;
    return true;
  }

  /** True after anything that may have changed routes, until `beginRouteDump()`. */
  get routesStale(): boolean {
    return this.#routesStale;
  }

  /** True after a route over lbd's own link went, until `beginRouteDump()`. lbd should restore it soon. */
  get hasLostRoute(): boolean {
    return this.#hasLostRoute;
  }

  /** A dump of the routes begins. What happens from now on makes them stale again. */
  beginRouteDump(): void {
    this.#routesAreRead();
    this.#hostRoutes.beginDump();
  }

  /** Takes one message; answers to requests (`ack`, `done`, `overrun`) say nothing about the state. */
  apply(message: NetlinkMessage): void {
    if (message.kind === 'link') {
      this.#noteAsker(linkSubject(message.link), message.portId);
      if (message.event === 'new') this.#setLink(message.link);
      else this.#removeLink(message.link);
    } else if (message.kind === 'address') {
      const key = addressKey(message.address);
      this.#noteAsker(key, message.portId);
      if (message.event === 'new') this.#hearAddress(key, message.address, message.portId);
      else this.#removeAddress(message.address);
    } else if (message.kind === 'route') {
      for (const route of message.routes) this.#hearRoute(route, message.event === 'new', message.portId);
    }
  }

  /** Adds addresses that the kernel has and has not reported yet. Returns whether there are any. */
  assume(addresses: readonly KernelAddress[]): boolean {
    for (const address of addresses) this.#setAddress(address);
    return addresses.length > 0;
  }

  /**
   * A renewal by lbd itself is no change to report: lbd knows it from the kernel's answer. A host with many addresses gets
   * many of these notifications.
   */
  #hearAddress(key: AddressKey, reported: KernelAddress, portId: number): void {
    const known = this.#addresses.get(key);
    const address = asKnownAddress(reported, known);
    if (known !== undefined && this.#isOwnPort(portId) && sameButLifetime(known, address))
      this.#addresses.set(key, address);
    else this.#setAddress(address);
  }

  #hearRoute(route: KernelRoute, isThere: boolean, portId: number): void {
    if (route.table === RT_TABLE_LOCAL) return isThere ? undefined : this.#loseLocalRoute(route, portId);
    if (this.#nextHops.notified(route, isThere)) this.#routesChanged = true;
    if (this.#isHostRoute(route)) {
      const key = hostRouteKey(route);
      // A route that goes together with its address is not a change of its own.
      const isNews = this.#hostRoutes.notified(key, isThere) && this.#addresses.has(key);
      if (!isNews) return;
      this.#routesChanged = true;
    } else if (this.#isRelevant(route)) {
      this.#routesMayDiffer(this.#isOverOwnLink(route));
      if (!isThere && this.#isOverOwnLink(route)) this.#hasLostRoute = true;
    } else return;
    if (this.#isOverOwnLink(route)) this.#noteAsker('routes', portId);
  }

  /** The kernel reports only those that a program deletes, which is rare. */
  #loseLocalRoute({ ifIndex, destination, protocol }: KernelRoute, portId: number): void {
    if (protocol === LBD_PROTOCOL) {
      if (this.#isOwnPort(portId)) return;
      this.#hasLostLocalRoute = true;
      this.#routesChanged = true;
      return;
    }
    // kube-router deletes all other routes to an IPv6 VIP at each sync. Its own local route does the same job.
    const place = { ip: destination.network, prefixLength: destination.length };
    const proxyLinks = this.#links.values().filter(isProxyLink);
    if (proxyLinks.some(({ index }) => this.#addresses.has(addressKey({ ifIndex: index, ...place })))) return;
    for (const [key, address] of this.#addresses) {
      if (address.ifIndex !== ifIndex || address.ip !== destination.network) continue;
      if (address.protocol !== LBD_PROTOCOL || destination.length !== FAMILY_BITS[familyOf(address.ip)])
        continue;
      this.#setAddress({ ...address, hasLostRoute: true });
      this.#noteAsker(key, portId);
    }
  }

  #noteAsker(subject: Subject, portId: number): void {
    if (portId !== 0 && !this.#isOwnPort(portId)) this.#askedBy.set(subject, portId);
  }

  /**
   * Replaces what was known by a complete dump, and returns what differs. Every finite lifetime counts as different, unless
   * `lifetimesRun`: then it may have got shorter, as it does with time.
   */
  replaceAll(dump: KernelDump, lifetimesRun = false): ReadonlySet<Subject> {
    const differing = new Set<Subject>();
    const links = new Set(dump.links.map((link) => link.index));
    for (const link of [...this.#links.values()]) {
      if (links.has(link.index)) continue;
      differing.add(linkSubject(link));
      this.#removeLink(link);
    }
    for (const link of dump.links) if (this.#setLink(link)) differing.add(linkSubject(link));
    const addresses = new Set(dump.addresses.map(addressKey));
    for (const [key, address] of [...this.#addresses]) {
      if (addresses.has(key)) continue;
      differing.add(key);
      this.#removeAddress(address);
    }
    for (const dumped of dump.addresses) {
      const known = this.#addresses.get(addressKey(dumped));
      // A dump does not tell what happened in between. An address without the tag is lbd's only if it was
      // there all the time.
      const isSame = known?.addedCs !== undefined && known.addedCs === dumped.addedCs;
      const address = isSame ? asKnownAddress(dumped, known) : dumped;
      if (known !== undefined && sameAddress(known, address, lifetimesRun)) continue;
      // The kernel announces an address that it has configured itself only after duplicate address detection (addrconf_dad_completed).
      if ((address.flags & IFA_F_TENTATIVE) === 0) differing.add(addressKey(address));
      this.#setAddress(address);
    }
    this.#routesAreRead();
    if (this.replaceRoutes(dump.routes)) differing.add('routes');
    return differing;
  }

  /**
   * Tells of each route of a dump whether `replaceRoutes()` has a use for it. Routers may have a million routes, nearly all
   * by a gateway that other routes use, too.
   */
  routeDumpFilter(): (route: KernelRoute) => boolean {
    const nextHops = new NextHops();
    return (route) => {
      const known = nextHops.size;
      nextHops.notified(route, true);
      const { destination, gateway } = route;
      if (gateway === undefined || destination.length === 0 || nextHops.size > known) return true;
      return this.#isAroundAggregate(route);
    };
  }

  /** Returns whether they differ from what was known. */
  replaceRoutes(routes: readonly KernelRoute[]): boolean {
    if (this.#nextHops.replace(routes)) this.#routesChanged = true;
    // Callers that wait for the routes have to look again, even if nothing differs from the last dump.
    if (!this.#routesCurrent && !this.#ownRoutesStale) this.#routesChanged = true;
    this.#routesCurrent = !this.#ownRoutesStale;
    const hosts = routes.filter((route) => this.#isHostRoute(route)).map(hostRouteKey);
    const areOthers = this.#hostRoutes.replace(hosts);
    if (areOthers) this.#routesChanged = true;
    const relevant = routes.filter((route) => this.#isRelevant(route));
    const signature = relevant.map(routeSignature).sort().join('\n');
    if (signature === this.#routesSignature) return areOthers;
    const others = relevant.filter((route) => !this.#isOverOwnLink(route));
    this.#routes = others.filter(saysOfHost);
    this.#aroundAggregates = others.filter((route) => this.#isAroundAggregate(route));
    this.#connectedRoutes = relevant.filter((route) => this.#isConnected(route));
    this.#connectedPrefixes = new Set(
      this.#connectedRoutes.map(({ destination }) => formatPrefix(destination)),
    );
    this.#ownRoutes = relevant.filter((route) => this.#isOwn(route));
    this.#routesSignature = signature;
    this.#routesChanged = true;
    return true;
  }

  /** The changes since the last call, or undefined when there are none. */
  takeChanges(): ObservedChanges | undefined {
    const routesChanged = this.#routesChanged;
    if (this.#touchedLinks.size === 0 && this.#touchedAddresses.size === 0 && !routesChanged)
      return undefined;
    const links = partition(this.#touchedLinks, this.#links);
    const addresses = partition(this.#touchedAddresses, this.#addresses);
    this.#touchedLinks = new Map();
    const askedBy = this.#askedBy;
    this.#touchedAddresses = new Map();
    this.#askedBy = new Map();
    // lbd reports who changed routes together with the change, after it has read the routes.
    const routesBy = routesChanged ? undefined : askedBy.get('routes');
    if (routesBy !== undefined) this.#askedBy.set('routes', routesBy);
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
      ...(askedBy.size === 0 ? {} : { askedBy }),
      ...(linkTransitions.size === 0 ? {} : { linkTransitions }),
    };
  }

  #isRelevant(route: KernelRoute): boolean {
    if (!this.#isOverOwnLink(route)) return saysOfHost(route) || this.#isAroundAggregate(route);
    return this.#isOwn(route) || this.#isConnected(route);
  }

  #isAroundAggregate(route: KernelRoute): boolean {
    if (this.#around.size === 0 || !isUnicastOfMain(route)) return false;
    return this.#around.has(formatPrefix(route.destination));
  }

  #isConnected(route: KernelRoute): boolean {
    const { family, destination, protocol } = route;
    if (protocol !== RTPROT_KERNEL || destination.length === FAMILY_BITS[family]) return false;
    return saysOfHost(route) && this.#isOverOwnLink(route);
  }

  /** The host route that the kernel makes for an IPv6 address that stands alone on lbd's link. */
  #isHostRoute(route: KernelRoute): boolean {
    const { family, destination, protocol } = route;
    if (family !== 'v6' || protocol !== RTPROT_KERNEL || destination.length !== FAMILY_BITS.v6) return false;
    return saysOfHost(route) && this.#isOverOwnLink(route);
  }

  /** `ofOwn`: routes over lbd's own link may differ as well. */
  #routesMayDiffer(ofOwn: boolean): void {
    this.#routesStale = true;
    if (!ofOwn) return;
    this.#ownRoutesStale = true;
    this.#routesCurrent = false;
  }

  #routesAreRead(): void {
    this.#routesStale = false;
    this.#ownRoutesStale = false;
    this.#hasLostRoute = false;
  }

  #isOwn(route: KernelRoute): boolean {
    const own = this.#ownRouteFilter;
    if (own === undefined || route.protocol !== own.protocol) return false;
    if (own.table !== ALL_TABLES && own.table !== route.table) return false;
    return this.#isOverOwnLink(route);
  }

  #isOverOwnLink({ ifIndex }: Pick<KernelRoute, 'ifIndex'>): boolean {
    const link = ifIndex === undefined ? undefined : this.#links.get(ifIndex);
    return link !== undefined && isVirtualLink(link);
  }

  /** Returns whether anything changed. */
  #setLink(reported: Link): boolean {
    const known = this.#links.get(reported.index);
    const link = asKnownLink(reported, known);
    if (known !== undefined && sameLink(known, link)) return false;
    // The kernel drops routes when a link goes down or loses its carrier.
    if (known !== undefined && known.flags !== link.flags) this.#routesMayDiffer(isVirtualLink(link));
    if (known !== undefined && isLinkUp(known) !== isLinkUp(link))
      this.#linkTransitions.set(link.index, (this.#linkTransitions.get(link.index) ?? 0) + 1);
    this.#links.set(link.index, link);
    this.#touchedLinks.set(link.index, link);
    return true;
  }

  #removeLink(link: Link): void {
    if (!this.#links.delete(link.index)) return;
    this.#touchedLinks.set(link.index, link);
    this.#routesMayDiffer(isVirtualLink(link));
    for (const address of [...this.#addresses.values()]) {
      if (address.ifIndex === link.index) this.#removeAddress(address);
    }
  }

  #setAddress(address: KernelAddress): void {
    const key = addressKey(address);
    if (familyOf(address.ip) === 'v6' && !this.#addresses.has(key)) this.#v6Count += 1;
    this.#addresses.set(key, address);
    this.#touchedAddresses.set(key, address);
    if (!this.#ownRoutesStale && this.#bringsRoute(address)) this.#routesMayDiffer(true);
  }

  /**
   * Whether the kernel makes a new route for this address of lbd's link. It reports the address first, and
   * the route after it.
   */
  #bringsRoute({ ifIndex, ip, prefixLength, flags }: KernelAddress): boolean {
    if (prefixLength === FAMILY_BITS[familyOf(ip)] || !this.#isOverOwnLink({ ifIndex })) return false;
    if ((flags & IFA_F_NOPREFIXROUTE) !== 0 || (familyOf(ip) === 'v4' && (flags & IFA_F_SECONDARY) !== 0))
      return false;
    return !this.#connectedPrefixes.has(formatPrefix(prefixOf(ip, prefixLength)));
  }

  /**
   * Whether the address may be the source of an aggregate's route. The kernel removes that route with the address and
   * reports nothing (fib_sync_down_addr in net/ipv4/fib_semantics.c). lbd's other addresses are no route's source,
   * and there may be thousands.
   */
  #mayBeSource({ ifIndex, ip, prefixLength }: KernelAddress): boolean {
    return familyOf(ip) === 'v4' && prefixLength < FAMILY_BITS.v4 && this.#isOverOwnLink({ ifIndex });
  }

  #removeAddress(address: KernelAddress): void {
    const key = addressKey(address);
    if (!this.#addresses.delete(key)) return;
    if (familyOf(address.ip) === 'v6') this.#v6Count -= 1;
    this.#touchedAddresses.set(key, address);
    if (address.protocol !== LBD_PROTOCOL || this.#mayBeSource(address))
      this.#routesMayDiffer(this.#isOverOwnLink(address));
  }
}

/**
 * When a program changes the MAC of lbd's link (`ip link set address`), it is still lbd's link, and lbd restores the MAC. A
 * link that another program made has another index.
 */
function asKnownLink(link: Link, known: Link | undefined): Link {
  if (known === undefined || !isVirtualLink(known) || isVirtualLink(link)) return link;
  return link.kind === known.kind ? { ...link, mac: known.mac, hasLostMark: true } : link;
}

/**
 * When a program changes an address without naming a tag, the kernel removes the tag (`ip addr change`; inet_rtm_newaddr in
 * net/ipv4/devinet.c, inet6_addr_modify in net/ipv6/addrconf.c). It is still the same address, and lbd repairs it. If
 * another program adds its own address there, the kernel has reported the old one as gone before.
 */
function asKnownAddress(address: KernelAddress, known: KernelAddress | undefined): KernelAddress {
  if (known?.protocol !== LBD_PROTOCOL || (address.protocol ?? LBD_PROTOCOL) !== LBD_PROTOCOL) return address;
  // A renewal does not restore the route.
  const reported = known.hasLostRoute === true ? { ...address, hasLostRoute: true as const } : address;
  return reported.protocol === undefined
    ? { ...reported, protocol: LBD_PROTOCOL, hasLostTag: true }
    : reported;
}

/** Splits the touched items into those that exist now, with their present value, and those that are gone. */
function partition<Key, Value>(
  touched: ReadonlyMap<Key, Value>,
  current: ReadonlyMap<Key, Value>,
): { readonly present: readonly Value[]; readonly gone: readonly Value[] } {
  const present: Value[] = [];
  const gone: Value[] = [];
  for (const [key, last] of touched) {
    const now = current.get(key);
    if (now === undefined) gone.push(last);
    else present.push(now);
  }
  return { present, gone };
}

function hostRouteKey({ ifIndex, destination }: KernelRoute): AddressKey {
  return `${ifIndex} ${destination.network}/${destination.length}` as AddressKey;
}

/** Whether it may be a default route, or that of a subnet. */
function saysOfHost(route: KernelRoute): boolean {
  return isUnicastOfMain(route) && (route.destination.length === 0 || route.gateway === undefined);
}

function isUnicastOfMain({ table, type }: KernelRoute): boolean {
  return table === RT_TABLE_MAIN && type === RTN_UNICAST;
}

function routeSignature(route: KernelRoute): string {
  const { destination, gateway, ifIndex, source, metric, protocol, table } = route;
  const way = `via ${gateway} dev ${ifIndex} src ${source}`;
  return `${formatPrefix(destination)} ${way} metric ${metric} proto ${protocol} table ${table}`;
}

function sameLink(left: Link, right: Link): boolean {
  return (
    left.name === right.name &&
    left.flags === right.flags &&
    left.type === right.type &&
    left.mac === right.mac &&
    left.hasLostMark === right.hasLostMark &&
    left.master === right.master &&
    left.kind === right.kind
  );
}

function sameAddress(before: KernelAddress, now: KernelAddress, lifetimesRun: boolean): boolean {
  const isSameLifetime = (then: number, left: number) =>
    then === left || (lifetimesRun && Number.isFinite(then) && left > 0 && left < then);
  return (
    sameButLifetime(before, now) &&
    isSameLifetime(before.preferredSeconds, now.preferredSeconds) &&
    isSameLifetime(before.validSeconds, now.validSeconds)
  );
}

function sameButLifetime(before: KernelAddress, now: KernelAddress): boolean {
  return (
    before.flags === now.flags &&
    before.scope === now.scope &&
    before.protocol === now.protocol &&
    before.hasLostTag === now.hasLostTag &&
    before.hasLostRoute === now.hasLostRoute
  );
}
