import type { FamilyCounts, PoolStatus } from '../../../../src/daemon/types.ts';

/** A pool in a status document. Each family is IPv4 and layer 2, with 1 of 8 addresses used, unless its fields say otherwise. */
export function poolStatus(
  name: string,
  addresses: readonly string[],
  ...families: readonly Partial<FamilyCounts>[]
): PoolStatus {
  const usual = {
    family: 'v4',
    mode: 'layer2',
    size: '8',
    used: 1,
    free: '7',
    reserved: 0,
    kept: 0,
    taken: 0,
  } as const;
  const counts = families.map((fields) => ({ ...usual, ...fields }));
  return { name, addresses, family: 'v4', size: '8', allocated: 1, blocked: [], families: counts };
}
