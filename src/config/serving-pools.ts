import type { Config, PoolConfig, PoolSpan } from './types.ts';

export type PoolsConfig = Pick<Config, 'pools' | 'formerRanges'>;

type Known = { readonly formerRanges: readonly PoolSpan[]; readonly serving: readonly PoolConfig[] };

const known = new WeakMap<readonly PoolConfig[], Known>();

/**
 * Returns the pools, extended by removed ranges that still contain VIPs (`ipam/former-ranges.ts`). Use the result to decide how to
 * serve a VIP, and `pools` to allocate one. The result is memoized.
 */
export function servingPools({ pools, formerRanges }: PoolsConfig): readonly PoolConfig[] {
  if (formerRanges === undefined || formerRanges.length === 0) return pools;
  const before = known.get(pools);
  if (before?.formerRanges === formerRanges) return before.serving;
  const byPool = Map.groupBy(formerRanges, ({ pool }) => pool);
  const serving = pools.map((pool) => {
    const former = pool.rules?.isOfHost ? undefined : byPool.get(pool.name);
    if (former === undefined) return pool;
    return { ...pool, ranges: [...pool.ranges, ...former.map(({ first, last }) => ({ first, last }))] };
  });
  known.set(pools, { formerRanges, serving });
  return serving;
}
