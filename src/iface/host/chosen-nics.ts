import { BOTH_FAMILIES, type Family, type Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { IfIndex, KernelRoute } from '../types.ts';
import { EVERY_NIC, type NicChoice } from './nic-rules.ts';
import { familiesOf, type HostView, nicsWithDefaultRoute } from './nic-selection.ts';

/** A host that has addresses but no default route for this long is assumed to have none by design. */
const DEFAULT_ROUTE_WAIT_MS = 30_000;
/** How long after the first default route a better one can still select its NIC. At boot, each NIC waits for its own DHCP server. */
const BETTER_ROUTE_WINDOW_MS = 60_000;
const MAX_CHOSEN_NICS = 64;

/**
 * Remembers the NICs that first had the default route. They keep their layer 2 VIPs if the route moves later, because clients still
 * use them there. A better default route adds its NIC only during the first minute.
 */
export class ChosenNics {
  nodeIps: readonly Ip[] = [];
  readonly #nicNames = new Map<Family, readonly string[]>();
  /** When the host was first seen with addresses but no default route, by address family. */
  readonly #noRouteSince = new Map<Family, Instant>();
  /** When the first default route appeared, and the lowest metric seen since, by address family. */
  readonly #firstDefaultRoutes = new Map<Family, { readonly choiceAt: Instant; readonly metric: number }>();

  /** Restores the NICs that an earlier lbd process chose for layer 2 VIPs. Call before the first `update()`. */
  restore(choice: NicChoice): void {
    this.nodeIps = choice.nodeIps ?? [];
    for (const family of BOTH_FAMILIES) {
      const names = choice[family] ?? [];
      if (names.length > 0) this.#nicNames.set(family, names);
    }
  }

  /** The names of the NICs that have been chosen so far, for any family. */
  get names(): readonly string[] {
    return [...this.#nicNames.values()].flat();
  }

  choiceAt(now: Instant): NicChoice {
    for (const [family, since] of this.#noRouteSince)
      if (!this.#nicNames.has(family) && now >= after(since, DEFAULT_ROUTE_WAIT_MS))
        this.#nicNames.set(family, [EVERY_NIC]);
    const { nodeIps } = this;
    return { ...Object.fromEntries(this.#nicNames), ...(nodeIps.length > 0 && { nodeIps }) };
  }

  /** Chooses NICs from the current default routes. Returns true if it added a NIC, so that the `HostView` must be rebuilt. */
  update({ nics, selected }: HostView, routes: readonly KernelRoute[], now: Instant): boolean {
    let hasAddedNics = false;
    for (const family of BOTH_FAMILIES) {
      const nicsWithRoute = nicsWithDefaultRoute(family, nics, routes);
      const hasRoute = nicsWithRoute.size > 0;
      const hasAddress = nics.some((nic) => familiesOf(nic).has(family));
      if (hasRoute || !hasAddress) this.#noRouteSince.delete(family);
      else if (!this.#noRouteSince.has(family)) this.#noRouteSince.set(family, now);
      if (!hasRoute) continue;
      const chosenNames = this.#nicNames.get(family) ?? [];
      const isBetter = this.#isBetterRoute(family, lowestMetric(family, nicsWithRoute, routes), now);
      const added = isBetter ? nicsWithRoute.difference(selected[family]) : NO_NICS;
      const names = nics.flatMap(({ ifIndex, name, formerName = name }) =>
        selected[family].has(ifIndex) || added.has(ifIndex) ? [formerName] : [],
      );
      // Nothing to do if these NICs are already chosen for VIPs.
      if (chosenNames.includes(EVERY_NIC) || names.every((name) => chosenNames.includes(name))) continue;
      this.#nicNames.set(family, [...new Set([...chosenNames, ...names])].slice(-MAX_CHOSEN_NICS));
      hasAddedNics ||= added.size > 0;
    }
    return hasAddedNics;
  }

  /** Whether a default route also selects its NIC for VIPs. It must have the lowest metric so far, and appear within the first minute. */
  #isBetterRoute(family: Family, metric: number, now: Instant): boolean {
    const first = this.#firstDefaultRoutes.get(family);
    if (first === undefined) {
      // NICs that were restored from an earlier run are final. Only a new choice of NICs can be extended by a better default route.
      if (!this.#nicNames.has(family)) this.#firstDefaultRoutes.set(family, { choiceAt: now, metric });
      return false;
    }
    if (metric > first.metric || now >= after(first.choiceAt, BETTER_ROUTE_WINDOW_MS)) return false;
    this.#firstDefaultRoutes.set(family, { choiceAt: first.choiceAt, metric });
    return true;
  }
}

const NO_NICS: ReadonlySet<IfIndex> = new Set();

function lowestMetric(
  family: Family,
  nicsWithRoute: ReadonlySet<IfIndex>,
  routes: readonly KernelRoute[],
): number {
  const metrics = routes.flatMap((route) =>
    route.family === family &&
    route.destination.length === 0 &&
    route.ifIndex !== undefined &&
    nicsWithRoute.has(route.ifIndex)
      ? [route.metric]
      : [],
  );
  return Math.min(...metrics);
}
