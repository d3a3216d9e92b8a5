import type { Config, NamedRange, PoolConfig } from './types.ts';

export type PoolsConfig = Pick<Config, 'pools' | 'formerRanges'>;

type CacheEntry = { readonly formerRanges: readonly NamedRange[]; readonly serving: readonly PoolConfig[] };

const servingPoolsCache = new WeakMap<readonly PoolConfig[], CacheEntry>();

/**
 * Returns the pools, including removed ranges that still contain VIPs (`ipam/former-ranges.ts`). Use it to find the pool of an
 * existing VIP, never to allocate one. The result is memoized.
 */
export function servingPools({ pools, formerRanges }: PoolsConfig): readonly PoolConfig[] {
  if (formerRanges === undefined || formerRanges.length === 0) return pools;
  const cached = servingPoolsCache.get(pools);
  if (cached?.formerRanges === formerRanges) return cached.serving;
  const byPool = Map.groupBy(formerRanges, ({ pool }) => pool);
  const serving = pools.map((pool) => {
    const former = pool.rules?.isOfHost ? undefined : byPool.get(pool.name);
    if (former === undefined) return pool;
    return { ...pool, ranges: [...pool.ranges, ...former.map(({ first, last }) => ({ first, last }))] };
  });
  servingPoolsCache.set(pools, { formerRanges, serving });
  return serving;
}
