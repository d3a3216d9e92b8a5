import type { PoolUsage } from '../../ipam/types.ts';

/** How many of a pool's addresses cannot be allocated because they are in use elsewhere. One entry may stand for a range. */
export function blockedCount({ blocked }: Pick<PoolUsage, 'blocked'>): number {
  return blocked.reduce((sum, { count = 1 }) => sum + count, 0);
}
