import { BOTH_FAMILIES, type Family, type Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { IfIndex, KernelRoute, Link } from '../types.ts';
import { isLinkUp } from './link-damping.ts';

/** How long a default route may be missing before lbd reports it. Network managers restore one within this time, even with DHCP. */
const LOST_ROUTE_GRACE_MS = 10_000;

/** A default route that is missing although its NIC is up. */
export type LostRoute = {
  readonly family: Family;
  readonly ifIndex: IfIndex;
  readonly gateway: Ip;
  readonly since: Instant;
};

type RouteHistory = {
  /** The host's last known default routes via a gateway, best first. */
  readonly routes: readonly Omit<LostRoute, 'since'>[];
  /** The default route that disappeared. Undefined while the host has a default route, or while the route's NIC is down. */
  readonly lost: LostRoute | undefined;
};

/** Detects lost default routes. The kernel drops a route when its NIC goes down, and does not restore it when the NIC comes back up. */
export class DefaultRouteMemory {
  readonly #routeHistories = new Map<Family, RouteHistory>();

  /** Records the current default routes, or notes that they are gone. Call whenever links or routes have changed. */
  update(
    allRoutes: readonly Pick<KernelRoute, 'family' | 'destination' | 'gateway' | 'ifIndex'>[],
    links: ReadonlyMap<IfIndex, Pick<Link, 'flags'>>,
    now: Instant,
  ): void {
    const defaults = allRoutes.filter(({ destination }) => destination.length === 0);
    for (const family of BOTH_FAMILIES) {
      const currentRoutes = defaults.filter((route) => route.family === family);
      if (currentRoutes.length > 0) {
        const routes = currentRoutes.flatMap(({ ifIndex, gateway }) =>
          ifIndex === undefined || gateway === undefined ? [] : [{ family, ifIndex, gateway }],
        );
        this.#routeHistories.set(family, { routes, lost: undefined });
        continue;
      }
      const { routes = [], lost } = this.#routeHistories.get(family) ?? {};
      const usable = routes.find(({ ifIndex }) => {
        const link = links.get(ifIndex);
        return link !== undefined && isLinkUp(link);
      });
      this.#routeHistories.set(family, { routes, lost: usable && { ...usable, since: lost?.since ?? now } });
    }
  }

  forget(): void {
    this.#routeHistories.clear();
  }

  /** For each family that has lacked a default route for too long, the best route that it used to have. */
  lost(now: Instant): readonly LostRoute[] {
    return [...this.#routeHistories.values()].flatMap(({ lost }) =>
      lost !== undefined && now >= after(lost.since, LOST_ROUTE_GRACE_MS) ? [lost] : [],
    );
  }
}
