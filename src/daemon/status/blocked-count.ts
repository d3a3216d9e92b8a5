import type { PoolUsage } from '../../ipam/types.ts';

/** How many addresses of a pool are blocked: an entry may stand for a range. */
export function blockedCount({ blocked }: Pick<PoolUsage, 'blocked'>): number {
  return blocked.reduce((sum, { count = 1 }) => sum + count, 0);
}
