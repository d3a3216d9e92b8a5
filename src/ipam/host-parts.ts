import type { PoolConfig } from '../config/types.ts';
import { ALLOCATED, hasHostPart } from '../kube/types.ts';
import { inNetwork, isHostPart } from '../lib/host-part.ts';
import { compareIps, type Ip, type IpRange, type Prefix } from '../lib/ip.ts';
import type { Claimant } from './claimant.ts';
import type { Ledger } from './ledger.ts';
import { isInPool, locateNow } from './pools.ts';
import type { Holding } from './quotas.ts';

/** Pools with host parts, which stand for the addresses with the prefix that the network has at the time. Pure. */

export function hasHostParts({ ranges }: Pick<PoolConfig, 'ranges'>): boolean {
  return ranges.some(({ last }) => isHostPart(last));
}

/** The pools with the addresses that their host parts stand for; without a network, they have none of these. */
export function withNetwork(
  pools: readonly PoolConfig[],
  network: Prefix | undefined,
): readonly PoolConfig[] {
  if (!pools.some(hasHostParts)) return pools;
  return pools.map((pool) => {
    if (!hasHostParts(pool)) return pool;
    const ranges = placed(pool.ranges, network);
    if (network === undefined) return { ...pool, ranges };
    const { exclude, reserve } = pool.rules ?? {};
    const whole = (ip: Ip) => (isHostPart(ip) ? inNetwork(ip, network) : ip);
    const reserved = Object.entries(reserve ?? {}).map(([key, ips]) => [key, ips.map(whole)] as const);
    const rules = {
      ...pool.rules,
      ...(exclude && { exclude: placed(exclude, network).toSorted(byFirst) }),
      ...(reserve && { reserve: Object.fromEntries(reserved) }),
    };
    return { ...pool, ranges, network, ...(pool.rules && { rules }) };
  });
}

/**
 * Reserves the host parts of Services whose addresses still have another prefix, and returns them for the quotas. Otherwise a new Service
 * could get the same host part, and one of the two would lose its address when both follow the next prefix (safety rule 6).
 */
export function reserveHostParts(owners: readonly Claimant[], ledger: Ledger): readonly Holding[] {
  if (ledger.pools.list.every(({ network }) => network === undefined)) return [];
  return owners.flatMap((claimant) => {
    const { service, hasHomeless } = claimant;
    // While the first write of its status is under way, no condition says where the address came from.
    const isOfPool = service.conditions?.[ALLOCATED]?.status === 'True' && !hasHostPart(service);
    if (!hasHomeless || isOfPool) return [];
    const places = claimant.current
      .filter((place) => !isInPool(place))
      .map(({ ip }) => locateNow(ledger.pools, ip));
    const current = places.filter(isInPool).filter((place) => ledger.promise(place, claimant));
    return [{ claimant, current }];
  });
}

function placed(ranges: readonly IpRange[], network: Prefix | undefined): readonly IpRange[] {
  return ranges.flatMap((range) => {
    if (!isHostPart(range.last)) return [range];
    return network === undefined
      ? []
      : [{ first: inNetwork(range.first, network), last: inNetwork(range.last, network) }];
  });
}

function byFirst(left: IpRange, right: IpRange): number {
  return compareIps(left.first, right.first);
}
