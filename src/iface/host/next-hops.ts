import { isSameSet } from '../../lib/comparison.ts';
import { FAMILY_BITS, formatPrefix, type Ip } from '../../lib/ip.ts';
import {
  RT_TABLE_MAIN,
  RTN_UNICAST,
  RTPROT_BABEL,
  RTPROT_BGP,
  RTPROT_BIRD,
  RTPROT_BOOT,
  RTPROT_DHCP,
  RTPROT_EIGRP,
  RTPROT_ISIS,
  RTPROT_OPENR,
  RTPROT_OSPF,
  RTPROT_RA,
  RTPROT_RIP,
  RTPROT_STATIC,
  RTPROT_ZEBRA,
} from '../netlink/netlink-constants.ts';
import type { IfIndex, KernelRoute } from '../types.ts';

/** Route protocols of manual configuration, network managers, DHCP and router advertisements, as opposed to routing daemons. */
const STATIC_PROTOCOLS: ReadonlySet<number> = new Set([RTPROT_BOOT, RTPROT_STATIC, RTPROT_RA, RTPROT_DHCP]);
/** Static routes configured in FRR (zebra/rt_netlink.h in FRR). */
const RTPROT_ZSTATIC = 196;
export const DAEMON_PROTOCOLS: ReadonlySet<number> = new Set([
  RTPROT_ZEBRA,
  RTPROT_BIRD,
  RTPROT_BABEL,
  RTPROT_OPENR,
  RTPROT_BGP,
  RTPROT_ISIS,
  RTPROT_OSPF,
  RTPROT_RIP,
  RTPROT_EIGRP,
  RTPROT_ZSTATIC,
]);

/** The most static or DHCP routes whose gateway is tracked. Further routes are ignored until the next dump. */
export const MAX_NEXT_HOPS = 256;
/** The most next hops of routing daemons' routes that lbd tracks. High, because Calico's BIRD installs a route to every node. */
export const MAX_DAEMON_NEXT_HOPS = 4_096;

/** The next hop of a routing daemon's route: a router or another node. */
export type NextHop = { readonly gateway: Ip; readonly ifIndex: IfIndex };

/** Tracks the gateways of the host's routes. A replaced route's gateway stays until the next route dump, as does a routing daemon's. */
export class NextHops {
  readonly #gatewayByRoute = new Map<string, Ip>();
  #daemonHops = new Map<string, NextHop>();
  /** The last notification about each static route and each daemon's next hop during a route dump, which may be older. */
  #changesDuringDump: Map<string, { readonly route: KernelRoute; readonly exists: boolean }> | undefined;

  get size(): number {
    return this.#gatewayByRoute.size + this.#daemonHops.size;
  }

  /** The gateways of the host's static, DHCP and router advertisement routes, including non-default routes. */
  get all(): ReadonlySet<Ip> {
    return new Set(this.#gatewayByRoute.values());
  }

  /** The next hops of routes that routing daemons installed. */
  get daemonHops(): readonly NextHop[] {
    return [...this.#daemonHops.values()];
  }

  beginDump(): void {
    this.#changesDuringDump = new Map();
  }

  /** Replaces all next hops from a route dump. Notifications received during the dump take precedence. Returns whether they changed. */
  replace(routes: readonly KernelRoute[]): boolean {
    const [gateways, daemonHops] = [this.all, this.#daemonHops];
    const notifications = this.#changesDuringDump?.values() ?? [];
    this.#changesDuringDump = undefined;
    this.#gatewayByRoute.clear();
    this.#daemonHops = new Map();
    for (const route of routes) this.applyNotification(route, true);
    for (const { route, exists } of notifications) this.applyNotification(route, exists);
    return (
      !isSameSet(gateways, this.all) ||
      !isSameSet(new Set(daemonHops.keys()), new Set(this.#daemonHops.keys()))
    );
  }

  /** Applies a route notification. Returns whether `all` or `daemonHops` changed. */
  applyNotification(route: KernelRoute, exists: boolean): boolean {
    const { destination, gateway, ifIndex, metric, protocol, table, type } = route;
    if (gateway === undefined || table !== RT_TABLE_MAIN || type !== RTN_UNICAST) return false;
    if (isVxlanPodRoute(route)) return false;
    if (STATIC_PROTOCOLS.has(protocol)) {
      const key = `${formatPrefix(destination)} ${metric} ${gateway}`;
      this.#changesDuringDump?.set(key, { route, exists });
      return exists ? this.#addStaticRoute(key, gateway) : this.#removeStaticRoute(key, gateway);
    }
    if (!DAEMON_PROTOCOLS.has(protocol) || !exists || ifIndex === undefined) return false;
    const key = `${ifIndex} ${gateway}`;
    this.#changesDuringDump?.set(key, { route, exists });
    return this.#addDaemonHop(key, { gateway, ifIndex });
  }

  #addStaticRoute(key: string, gateway: Ip): boolean {
    if (this.#gatewayByRoute.size >= MAX_NEXT_HOPS) return false;
    const isNew = !this.#hasGateway(gateway);
    this.#gatewayByRoute.set(key, gateway);
    return isNew;
  }

  #removeStaticRoute(key: string, gateway: Ip): boolean {
    return this.#gatewayByRoute.delete(key) && !this.#hasGateway(gateway);
  }

  #hasGateway(gateway: Ip): boolean {
    return this.#gatewayByRoute.values().some((each) => each === gateway);
  }

  #addDaemonHop(key: string, hop: NextHop): boolean {
    if (this.#daemonHops.has(key) || this.#daemonHops.size >= MAX_DAEMON_NEXT_HOPS) return false;
    this.#daemonHops.set(key, hop);
    return true;
  }
}

/** flannel routes each node's pods via their subnet's own address, which is no router. These routes would use up `MAX_NEXT_HOPS`. */
function isVxlanPodRoute({ family, destination, gateway }: KernelRoute): boolean {
  return gateway === destination.network && destination.length < FAMILY_BITS[family];
}
