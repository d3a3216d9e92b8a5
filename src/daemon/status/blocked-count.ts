import type { PoolUsage } from '../../ipam/types.ts';

/** The number of blocked addresses in a pool. One entry may stand for a whole range. */
export function blockedCount({ blocked }: Pick<PoolUsage, 'blocked'>): number {
  return blocked.reduce((sum, { count = 1 }) => sum + count, 0);
}
