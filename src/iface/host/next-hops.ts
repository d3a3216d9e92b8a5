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

  /** Replaces all next hops from a route dump. Returns whether the routing daemons' next hops changed. */
  replace(routes: readonly KernelRoute[]): boolean {
    const previous = this.#daemonHops;
    this.#gatewayByRoute.clear();
    this.#daemonHops = new Map();
    for (const route of routes) this.applyNotification(route, true);
    return (
      previous.size !== this.#daemonHops.size || previous.keys().some((key) => !this.#daemonHops.has(key))
    );
  }

  /** Applies a route notification. Returns true if a routing daemon uses a new next hop. */
  applyNotification(route: KernelRoute, exists: boolean): boolean {
    const { destination, gateway, ifIndex, metric, protocol, table, type } = route;
    if (gateway === undefined || table !== RT_TABLE_MAIN || type !== RTN_UNICAST) return false;
    if (isVxlanPodRoute(route)) return false;
    if (DAEMON_PROTOCOLS.has(protocol))
      return exists && ifIndex !== undefined && this.#addDaemonHop({ gateway, ifIndex });
    if (!STATIC_PROTOCOLS.has(protocol) || (exists && this.#gatewayByRoute.size >= MAX_NEXT_HOPS))
      return false;
    const key = `${formatPrefix(destination)} ${metric} ${gateway}`;
    if (!exists) this.#gatewayByRoute.delete(key);
    else this.#gatewayByRoute.set(key, gateway);
    return false;
  }

  #addDaemonHop(hop: NextHop): boolean {
    const key = `${hop.ifIndex} ${hop.gateway}`;
    if (this.#daemonHops.has(key) || this.#daemonHops.size >= MAX_DAEMON_NEXT_HOPS) return false;
    this.#daemonHops.set(key, hop);
    return true;
  }
}

/** flannel routes each node's pods via their subnet's own address, which is no router. These routes would use up `MAX_NEXT_HOPS`. */
function isVxlanPodRoute({ family, destination, gateway }: KernelRoute): boolean {
  return gateway === destination.network && destination.length < FAMILY_BITS[family];
}
