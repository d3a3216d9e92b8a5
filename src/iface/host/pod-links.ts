/**
 * Tracks the host's ends of pods' links. They come and go all the time and cannot carry VIPs, so their changes must not make lbd
 * dump the routes or place its VIPs again.
 *
 * CNIs name these links as they like, and in a container the host's own NIC is a veth too. So every new veth or netkit link counts
 * as a pod's, until one of these makes it an ordinary link for the rest of its life:
 *
 *   - it gets an address other than an IPv6 link-local one or a shared gateway (see below),
 *   - it gets a route other than an on-link route to one IP, as a CNI adds for a pod, or
 *   - lbd needs it even without an address, for example because the configuration names it.
 *
 * The CNI plugin `ptp` puts the pods' gateway on each of their links, as a /32 or /128. One of these links is ordinary, so that the
 * gateway counts as an IP of the host. When that link goes, another takes its place.
 */

import { FAMILY_BITS, familyOf, LINK_LOCAL, prefixContains } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { IFF_UP, RT_TABLE_MAIN, RTN_UNICAST } from '../netlink/netlink-constants.ts';
import { type IfIndex, type KernelAddress, type KernelRoute, LBD_PROTOCOL, type Link } from '../types.ts';

const POD_LINK_KINDS: ReadonlySet<string | undefined> = new Set(['veth', 'netkit']);

type PodLink = { readonly link: Link; readonly routes: readonly KernelRoute[] };

export type PodLinkSet = Pick<PodLinks, 'has' | 'hasMac'>;

export class PodLinks {
  readonly #isNeeded: (link: Link) => boolean;
  readonly #byIndex = new Map<IfIndex, PodLink>();
  /** Computed on first use after a change. */
  #macs: ReadonlySet<Mac | undefined> | undefined;
  #routes: readonly KernelRoute[] | undefined;
  #haveRoutesChanged = false;

  constructor(isNeeded: (link: Link) => boolean) {
    this.#isNeeded = isNeeded;
  }

  has(ifIndex: IfIndex | undefined): boolean {
    return ifIndex !== undefined && this.#byIndex.has(ifIndex);
  }

  hasMac(mac: Mac): boolean {
    this.#macs ??= new Set(this.#byIndex.values().map(({ link }) => link.mac));
    return this.#macs.has(mac);
  }

  /** The routes to single pods. The list stays the same object until they change. */
  get routes(): readonly KernelRoute[] {
    this.#routes ??= [...this.#byIndex.values().flatMap(({ routes }) => routes)];
    return this.#routes;
  }

  /** Whether the routes to pods have changed since the last call. */
  takeRoutesChanged(): boolean {
    const haveChanged = this.#haveRoutesChanged;
    this.#haveRoutesChanged = false;
    return haveChanged;
  }

  /** Whether a link that is new, or has been a pod's so far, may be a pod's. */
  accepts(link: Link): boolean {
    return POD_LINK_KINDS.has(link.kind) && !this.#isNeeded(link);
  }

  /** The links that lbd has come to need since they last changed. */
  needed(): readonly IfIndex[] {
    return [...this.#byIndex].flatMap(([ifIndex, { link }]) => (this.accepts(link) ? [] : [ifIndex]));
  }

  set(link: Link): void {
    this.#byIndex.set(link.index, { link, routes: this.#routesOf(link.index) });
    this.#macs = undefined;
    // The kernel drops the routes of a link that is set down, for IPv4 without a notification. They outlast a lost carrier.
    if ((link.flags & IFF_UP) === 0) this.#setRoutes(link.index, []);
  }

  /** Forgets a link, and returns the routes that it had. */
  delete(ifIndex: IfIndex): readonly KernelRoute[] {
    const routes = this.#routesOf(ifIndex);
    this.#setRoutes(ifIndex, []);
    this.#byIndex.delete(ifIndex);
    this.#macs = undefined;
    return routes;
  }

  /** Whether the route is on a pod's link, and is one that such a link has: to the pod, or to the link-local prefix. */
  isPodRoute(route: KernelRoute): boolean {
    if (!this.has(route.ifIndex) || route.gateway !== undefined) return false;
    return isToOneIp(route) || prefixContains(LINK_LOCAL, route.destination.network);
  }

  /** Applies the notification about a route for which `isPodRoute()` is true. */
  applyRoute(route: KernelRoute, exists: boolean): void {
    const { ifIndex, destination, metric } = route;
    if (ifIndex === undefined || !isToOneIp(route)) return;
    const others = this.#routesOf(ifIndex).filter(
      (other) => other.destination.network !== destination.network || other.metric !== metric,
    );
    this.#setRoutes(ifIndex, exists ? [...others, route] : others);
  }

  /** Replaces the routes with those in a dump of all routes. */
  replaceRoutes(dump: readonly KernelRoute[]): void {
    const routes = dump.filter((route) => this.isPodRoute(route) && isToOneIp(route));
    const byLink = Map.groupBy(routes, ({ ifIndex }) => ifIndex);
    for (const ifIndex of this.#byIndex.keys()) this.#setRoutes(ifIndex, byLink.get(ifIndex) ?? []);
  }

  #routesOf(ifIndex: IfIndex): readonly KernelRoute[] {
    return this.#byIndex.get(ifIndex)?.routes ?? [];
  }

  #setRoutes(ifIndex: IfIndex, routes: readonly KernelRoute[]): void {
    const entry = this.#byIndex.get(ifIndex);
    if (entry === undefined || signatureOf(entry.routes) === signatureOf(routes)) return;
    this.#byIndex.set(ifIndex, { ...entry, routes });
    this.#routes = undefined;
    this.#haveRoutesChanged = true;
  }
}

/** Whether the address is a single IP without a subnet or a peer, and is not a VIP. */
export function mayBePodGateway({ ip, prefixLength, peer, protocol }: KernelAddress): boolean {
  return prefixLength === FAMILY_BITS[familyOf(ip)] && peer === undefined && protocol !== LBD_PROTOCOL;
}

function isToOneIp({ family, destination, table, type }: KernelRoute): boolean {
  return table === RT_TABLE_MAIN && type === RTN_UNICAST && destination.length === FAMILY_BITS[family];
}

function signatureOf(routes: readonly KernelRoute[]): string {
  return routes
    .map(({ destination, metric }) => `${destination.network} ${metric}`)
    .sort()
    .join();
}
