import type { Config, PoolConfig, PoolSpan } from './types.ts';

export type PoolsConfig = Pick<Config, 'pools' | 'formerRanges'>;

type Known = { readonly formerRanges: readonly PoolSpan[]; readonly serving: readonly PoolConfig[] };

const known = new WeakMap<readonly PoolConfig[], Known>();

/**
 * The pools with their former ranges (`ipam/former-ranges.ts`). Use these to decide how a VIP is served, and `pools` to allocate one.
 * Returns the same array for the same input.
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
