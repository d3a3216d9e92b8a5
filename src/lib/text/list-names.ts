/** Lists the first names, and counts the rest: `a, b, c and 2 more`. */
export function listNames(names: readonly string[], max = 3): string {
  const listed = names.slice(0, max).join(', ');
  return names.length > max ? `${listed} and ${names.length - max} more` : listed;
}
