import { type Family, familyOf, type IpRange, ipToNumber } from './ip.ts';

/** An inclusive range of IP addresses of one family, as numbers. */
export type NumberRange = { readonly first: bigint; readonly last: bigint };

/** Finds the last range that contains any value from `first` to `last`, by binary search. `ranges` must be sorted and must not overlap. */
export function findRange<Range extends NumberRange>(
  ranges: readonly Range[],
  first: bigint,
  last = first,
): Range | undefined {
  let [low, high] = [0, ranges.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((ranges[middle]?.first ?? last) <= last) low = middle + 1;
    else high = middle;
  }
  const range = ranges[low - 1];
  return range !== undefined && first <= range.last ? range : undefined;
}

export function toNumbers({ first, last }: IpRange): NumberRange {
  return { first: ipToNumber(first), last: ipToNumber(last) };
}

/** The ranges of one family in ascending order, with overlapping and adjacent ranges merged. */
export function mergeRanges(ranges: readonly IpRange[], family: Family): readonly NumberRange[] {
  const sorted = ranges
    .filter(({ first }) => familyOf(first) === family)
    .map(toNumbers)
    .sort((left, right) => (left.first < right.first ? -1 : 1));
  const result: NumberRange[] = [];
  for (const range of sorted) {
    const previous = result.at(-1);
    if (previous === undefined || range.first > previous.last + 1n) result.push(range);
    else if (range.last > previous.last) result[result.length - 1] = { ...previous, last: range.last };
  }
  return result;
}
