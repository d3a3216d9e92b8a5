/** Caches the results of `compute` for at least the last `size` arguments, and at most twice as many. */
export function remembered<Result>(
  size: number,
  compute: (text: string) => Result,
): (text: string) => Result {
  type Known = { readonly result: Result };
  let young = new Map<string, Known>();
  let old: ReadonlyMap<string, Known> = new Map();
  return (text) => {
    const recent = young.get(text);
    if (recent !== undefined) return recent.result;
    const known = old.get(text) ?? { result: compute(text) };
    if (young.size >= size) {
      old = young;
      young = new Map();
    }
    young.set(text, known);
    return known.result;
  };
}
