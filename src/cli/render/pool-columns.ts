import type { FamilyCounts } from '../../daemon/types.ts';
import { type Cell, type Column, dispensable } from '../../lib/text/table.ts';
import { roundCount } from './text.ts';

/** The header of the pool usage table in `lbctl status` and `lbctl pools`. It matches the address states of `lbctl pools NAME`. */
export const USAGE_HEADER: readonly Column[] = [
  'POOL',
  'FAMILY',
  'USED',
  'FREE',
  dispensable('RESERVED'),
  dispensable('TAKEN'),
];

export type FamilyUsage = Pick<FamilyCounts, 'used' | 'free' | 'reserved' | 'kept' | 'taken'> & {
  readonly family?: FamilyCounts['family'];
};

/** Returns a pool's rows of the usage table, one per IP family. The first starts with the pool's name and ends with `lastCell`. */
export function usageRows(
  name: string,
  families: readonly FamilyUsage[],
  lastCell: Cell,
): readonly (readonly Cell[])[] {
  return families.map((usage, index) =>
    index === 0 ? [name, ...usageCells(usage), lastCell] : ['', ...usageCells(usage)],
  );
}

export function isFull({ free }: FamilyUsage): boolean {
  return BigInt(free) <= 0n;
}

function usageCells(usage: FamilyUsage): readonly Cell[] {
  const { family = '-', used, free, reserved, kept, taken } = usage;
  return [
    family,
    String(used),
    isFull(usage) ? { text: '0 (full)', style: 'red' } : roundCount(BigInt(free)),
    countText(reserved + kept),
    countText(taken),
  ];
}

function countText(count: number): string {
  return count === 0 ? '-' : String(count);
}
