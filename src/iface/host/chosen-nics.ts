import type { Family } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { IfIndex, KernelRoute } from '../types.ts';
import { EVERY_NIC, type NicChoice } from './nic-rules.ts';
import { familiesOf, type HostView, withDefaultRoute } from './nic-selection.ts';

/** A host that has addresses but no default route for this long is assumed to have none by design. */
const NO_ROUTE_MS = 30_000;
/** During boot, each NIC's default route appears when its DHCP server responds, so the best route may arrive this much later. */
const BETTER_ROUTE_MS = 60_000;
const NAMES_MAX = 64;
const FAMILIES: readonly Family[] = ['v4', 'v6'];

/**
 * Remembers which NICs the default route first selected for layer 2 VIPs. A default route that moves or appears later must not take
 * VIPs away, because clients still use them. Only in the first minute does a better default route add its NIC.
 */
export class ChosenNics {
  readonly #choice = new Map<Family, readonly string[]>();
  /** When the host was first seen with addresses of the family but no default route. */
  readonly #withoutRoute = new Map<Family, Instant>();
  /** When the first default route appeared, and the lowest metric seen since. */
  readonly #first = new Map<Family, { readonly at: Instant; readonly metric: number }>();

  /** Restores the selection saved by an earlier run. Call before the first `update()`. */
  restore(choice: NicChoice): void {
    for (const family of FAMILIES) {
      const names = choice[family] ?? [];
      if (names.length > 0) this.#choice.set(family, names);
    }
  }

  at(now: Instant): NicChoice {
    for (const [family, since] of this.#withoutRoute)
      if (!this.#choice.has(family) && now >= after(since, NO_ROUTE_MS))
        this.#choice.set(family, [EVERY_NIC]);
    return Object.fromEntries(this.#choice);
  }

  /** Updates the selection from the current default routes. Returns true if it added NICs that the given `HostView` does not select yet. */
  learn({ nics, selected }: HostView, routes: readonly KernelRoute[], now: Instant): boolean {
    let isMore = false;
    for (const family of FAMILIES) {
      const withRoute = withDefaultRoute(family, nics, routes);
      const hasRoute = withRoute.size > 0;
      const hasAddress = nics.some((nic) => familiesOf(nic).has(family));
      if (hasRoute || !hasAddress) this.#withoutRoute.delete(family);
      else if (!this.#withoutRoute.has(family)) this.#withoutRoute.set(family, now);
      if (!hasRoute) continue;
      const known = this.#choice.get(family) ?? [];
      const isBetter = this.#isBetter(family, lowestMetric(family, withRoute, routes), now);
      const added = isBetter ? withRoute.difference(selected[family]) : NONE;
      const names = nics.flatMap(({ ifIndex, name, formerName = name }) =>
        selected[family].has(ifIndex) || added.has(ifIndex) ? [formerName] : [],
      );
      // Keep the newest names last, so that the names of long-gone NICs are evicted first.
      if (known.includes(EVERY_NIC) || names.every((name) => known.includes(name))) continue;
      this.#choice.set(family, [...new Set([...known, ...names])].slice(-NAMES_MAX));
      isMore ||= added.size > 0;
    }
    return isMore;
  }

  /** Whether a default route with this metric is at least as good as the best so far, and appeared soon after the first. */
  #isBetter(family: Family, metric: number, now: Instant): boolean {
    const first = this.#first.get(family);
    if (first === undefined) {
      // A selection restored from an earlier run is final.
      if (!this.#choice.has(family)) this.#first.set(family, { at: now, metric });
      return false;
    }
    if (metric > first.metric || now >= after(first.at, BETTER_ROUTE_MS)) return false;
    this.#first.set(family, { at: first.at, metric });
    return true;
  }
}

const NONE: ReadonlySet<IfIndex> = new Set();

function lowestMetric(
  family: Family,
  withRoute: ReadonlySet<IfIndex>,
  routes: readonly KernelRoute[],
): number {
  const metrics = routes.flatMap((route) =>
    route.family === family &&
    route.destination.length === 0 &&
    route.ifIndex !== undefined &&
    withRoute.has(route.ifIndex)
      ? [route.metric]
      : [],
  );
  return Math.min(...metrics);
}
