/**
 * The order in which released addresses are allocated again. DNS records and clients still point to such an address, so a new Service
 * gets it only when no unused one is free:
 *
 *   1. addresses that were released at least `RECENT_RELEASE_MS` ago, oldest first
 *   2. those that the Service's own namespace released since, oldest first
 *   3. those that other namespaces released since, oldest first
 *
 * Without the second step, a tenant that keeps creating and deleting one Service would cycle through the whole pool, and get every
 * address that another tenant is about to return to (safety rule 14).
 */

import type { ServiceKey } from '../kube/types.ts';
import { tenantOf } from '../lib/fair-share.ts';
import type { Instant } from '../lib/time.ts';
import type { PoolAddress } from './pools.ts';

/** For this long after its release, an address probably still gets traffic. Few DNS records have a longer TTL. */
export const RECENT_RELEASE_MS = 24 * 3_600_000;

/** The last Services that had a free address, and when they released it. `releasedAt` is `NEVER` until the release is recorded. */
export type LastUse = { readonly services: readonly ServiceKey[]; readonly releasedAt: Instant };

export type ReleasedAddress = { readonly vip: PoolAddress; readonly lastUse: LastUse };

/** Sorts the address that was released longest ago first. */
export function byReleaseTime(left: LastUse, right: LastUse): number {
  return left.releasedAt === right.releasedAt ? 0 : left.releasedAt - right.releasedAt;
}

/** Sorts recently released addresses into the order in which a Service of `namespace` gets them. */
export function byReuseOrder(left: LastUse, right: LastUse, namespace: string): number {
  const isForeign = ({ services }: LastUse) => Number(tenantOf(services) !== namespace);
  return isForeign(left) - isForeign(right) || byReleaseTime(left, right);
}

/** The released addresses of some ranges, oldest first. An address that is rejected once is dropped, because a run frees none. */
export class ReleasedQueue {
  /** Newest first, so that the next address is the last. */
  readonly #addresses: ReleasedAddress[];
  #byTenant: Map<string, ReleasedAddress[]> | undefined;

  /** Of addresses that were released at the same time, the earlier one in `addresses` goes first. */
  constructor(addresses: readonly ReleasedAddress[]) {
    this.#addresses = addresses
      .toSorted((left, right) => byReleaseTime(left.lastUse, right.lastUse))
      .reverse();
  }

  /** Returns the first result of `accept`, for all addresses or only for those that `namespace` released. */
  oldest<Result>(
    accept: (address: ReleasedAddress) => Result | undefined,
    namespace?: string,
  ): Result | undefined {
    const addresses = namespace === undefined ? this.#addresses : this.#releasedBy(namespace);
    for (let address = addresses.at(-1); address !== undefined; address = addresses.at(-1)) {
      const result = accept(address);
      if (result !== undefined) return result;
      addresses.pop();
    }
    return undefined;
  }

  #releasedBy(namespace: string): ReleasedAddress[] {
    this.#byTenant ??= Map.groupBy(this.#addresses, ({ lastUse }) => tenantOf(lastUse.services));
    return this.#byTenant.get(namespace) ?? [];
  }
}
