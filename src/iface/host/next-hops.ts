import { formatPrefix, type Ip } from '../../lib/ip.ts';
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
const SET_UP: ReadonlySet<number> = new Set([RTPROT_BOOT, RTPROT_STATIC, RTPROT_RA, RTPROT_DHCP]);
/** Static routes configured in FRR (zebra/rt_netlink.h in FRR). */
const RTPROT_ZSTATIC = 196;
const OF_DAEMONS: ReadonlySet<number> = new Set([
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

/** The maximum number of configured routes whose gateway is tracked. Further routes are ignored until the next dump. */
export const NEXT_HOPS_MAX = 256;
/** High because Calico makes BIRD install a route to every other node. */
export const DAEMON_NEXT_HOPS_MAX = 4_096;

/** The next hop of a routing daemon's route: a router or another node. */
export type NextHop = { readonly gateway: Ip; readonly ifIndex: IfIndex };

/** Tracks the gateways of the host's routes. The gateway of a replaced route, or of a routing daemon's route, stays until the next dump. */
export class NextHops {
  readonly #byRoute = new Map<string, Ip>();
  #ofDaemons = new Map<string, NextHop>();

  get size(): number {
    return this.#byRoute.size + this.#ofDaemons.size;
  }

  /** The gateways of the host's configured routes, including non-default routes. */
  get all(): ReadonlySet<Ip> {
    return new Set(this.#byRoute.values());
  }

  /** The next hops of routes that routing daemons installed. */
  get ofDaemons(): readonly NextHop[] {
    return [...this.#ofDaemons.values()];
  }

  /** Replaces all next hops from a route dump. Returns whether the routing daemons' next hops changed. */
  replace(routes: readonly KernelRoute[]): boolean {
    const before = this.#ofDaemons;
    this.#byRoute.clear();
    this.#ofDaemons = new Map();
    for (const route of routes) this.notified(route, true);
    return before.size !== this.#ofDaemons.size || before.keys().some((key) => !this.#ofDaemons.has(key));
  }

  /** Applies a route notification. Returns true if a routing daemon uses a new next hop. */
  notified(route: KernelRoute, isThere: boolean): boolean {
    const { destination, gateway, ifIndex, metric, protocol, table, type } = route;
    if (gateway === undefined || table !== RT_TABLE_MAIN || type !== RTN_UNICAST) return false;
    if (OF_DAEMONS.has(protocol))
      return isThere && ifIndex !== undefined && this.#addOfDaemon({ gateway, ifIndex });
    if (!SET_UP.has(protocol) || (isThere && this.#byRoute.size >= NEXT_HOPS_MAX)) return false;
    const key = `${formatPrefix(destination)} ${metric} ${gateway}`;
    if (!isThere) this.#byRoute.delete(key);
    else this.#byRoute.set(key, gateway);
    return false;
  }

  #addOfDaemon(hop: NextHop): boolean {
    const key = `${hop.ifIndex} ${hop.gateway}`;
    if (this.#ofDaemons.has(key) || this.#ofDaemons.size >= DAEMON_NEXT_HOPS_MAX) return false;
    this.#ofDaemons.set(key, hop);
    return true;
  }
}
