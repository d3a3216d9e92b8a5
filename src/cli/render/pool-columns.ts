import type { FamilyFigures } from '../../daemon/types.ts';
import { type Cell, type Column, dispensable } from './table.ts';
import { roundCount } from './text.ts';

/** Pool usage has these columns in all commands. They are the states that `lbctl pools NAME` lists. */
export const USAGE_HEADER: readonly Column[] = [
  'POOL',
  'FAMILY',
  'USED',
  'FREE',
  dispensable('RESERVED'),
  dispensable('TAKEN'),
];

export type Usage = Pick<FamilyFigures, 'used' | 'free' | 'reserved' | 'kept' | 'taken'> & {
  readonly family?: FamilyFigures['family'];
};

/** A row for each family. The first has the name of the pool, and ends with `last`. */
export function usageRows(
  name: string,
  families: readonly Usage[],
  last: Cell,
): readonly (readonly Cell[])[] {
  return families.map((usage, index) =>
    index === 0 ? [name, ...usageCells(usage), last] : ['', ...usageCells(usage)],
  );
}

export function isFull({ free }: Usage): boolean {
  return BigInt(free) <= 0n;
}

function usageCells(usage: Usage): readonly Cell[] {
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
