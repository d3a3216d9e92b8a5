import type { PoolConfig } from '../config/types.ts';
import { ALLOCATED, hasHostPart } from '../kube/types.ts';
import { isHostPart, withPrefix } from '../lib/host-part.ts';
import { compareIps, type Ip, type IpRange, type Prefix } from '../lib/ip.ts';
import type { Ledger } from './ledger.ts';
import { isInPool, locateWithCurrentPrefix } from './pools.ts';
import type { ServiceVips } from './quotas.ts';
import type { VipRequester } from './vip-requester.ts';

/** Whether a pool has host parts: IPv6 interface identifiers such as `::1:7`, which get the network's current prefix. */
export function hasHostParts({ ranges }: Pick<PoolConfig, 'ranges'>): boolean {
  return ranges.some(({ last }) => isHostPart(last));
}

/** Prepends the IPv6 prefix `network` to the pools' ranges of interface identifiers (`::1:7`). Without a prefix, drops those ranges. */
export function withNetwork(
  pools: readonly PoolConfig[],
  network: Prefix | undefined,
): readonly PoolConfig[] {
  if (!pools.some(hasHostParts)) return pools;
  return pools.map((pool) => {
    if (!hasHostParts(pool)) return pool;
    const ranges = expandRanges(pool.ranges, network);
    if (network === undefined) return { ...pool, ranges };
    const { exclude, reserve } = pool.rules ?? {};
    const expand = (ip: Ip) => (isHostPart(ip) ? withPrefix(ip, network) : ip);
    const reserved = Object.entries(reserve ?? {}).map(([key, ips]) => [key, ips.map(expand)] as const);
    const rules = {
      ...pool.rules,
      ...(exclude && { exclude: expandRanges(exclude, network).toSorted(byFirst) }),
      ...(reserve && { reserve: Object.fromEntries(reserved) }),
    };
    return { ...pool, ranges, network, ...(pool.rules && { rules }) };
  });
}

/**
 * Reserves the addresses that IPv6 VIPs will move to after the network's prefix has changed: the same interface identifier under the
 * new prefix. Otherwise a new Service could get such an address, and the two Services would collide at the next prefix change.
 * Returns the reserved addresses, which count towards quotas.
 */
export function reserveHostParts(managed: readonly VipRequester[], ledger: Ledger): readonly ServiceVips[] {
  if (ledger.pools.list.every(({ network }) => network === undefined)) return [];
  return managed.flatMap((requester) => {
    const { service, isOutsidePools } = requester;
    // A VIP follows the network's IPv6 prefix by default. It is fixed only if the Service's `Allocated` condition says so.
    const hasFixedPrefix = service.conditions?.[ALLOCATED]?.status === 'True' && !hasHostPart(service);
    if (!isOutsidePools || hasFixedPrefix) return [];
    const vips = requester.current
      .filter((vip) => !isInPool(vip))
      .map(({ ip }) => locateWithCurrentPrefix(ledger.pools, ip));
    const current = vips.filter(isInPool).filter((vip) => ledger.setAside(vip, requester));
    return [{ requester, current }];
  });
}

function expandRanges(ranges: readonly IpRange[], network: Prefix | undefined): readonly IpRange[] {
  return ranges.flatMap((range) => {
    if (!isHostPart(range.last)) return [range];
    return network === undefined
      ? []
      : [{ first: withPrefix(range.first, network), last: withPrefix(range.last, network) }];
  });
}

function byFirst(left: IpRange, right: IpRange): number {
  return compareIps(left.first, right.first);
}
