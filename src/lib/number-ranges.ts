/** An inclusive range of IP addresses of one family, as numbers. */
export type NumberRange = { readonly first: bigint; readonly last: bigint };

/** Finds the range that contains `value` by binary search. `ranges` must be sorted and must not overlap. */
export function findRange<Range extends NumberRange>(
  ranges: readonly Range[],
  value: bigint,
): Range | undefined {
  let [low, high] = [0, ranges.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((ranges[middle]?.first ?? value) <= value) low = middle + 1;
    else high = middle;
  }
  const range = ranges[low - 1];
  return range !== undefined && value <= range.last ? range : undefined;
}
