type ListOptions = {
  readonly separator?: string;
  /** The number of all names, if the list has only the first ones. */
  readonly count?: number;
};

/** Lists the first names, and counts the rest: `a, b, c and 2 more`, or `a; b; c; and 2 more`. */
export function listNames(
  names: readonly string[],
  max = 3,
  { separator, count = names.length }: ListOptions = {},
): string {
  const listed = names.slice(0, max).join(separator ?? ', ');
  return count > max ? `${listed}${separator ?? ' '}and ${count - max} more` : listed;
}

/** Lists the first few names in sorted order, and counts the rest: `a, b, c and 2 more`. */
export function summarizeNames(names: ReadonlySet<string>): string {
  return listNames([...names].sort());
}
