/** Caches the results of `compute` for at least the last `size` arguments, and at most twice as many. */
export function memoize<Result>(size: number, compute: (text: string) => Result): (text: string) => Result {
  type CacheEntry = { readonly result: Result };
  let newGeneration = new Map<string, CacheEntry>();
  let oldGeneration: ReadonlyMap<string, CacheEntry> = new Map();
  return (text) => {
    const recent = newGeneration.get(text);
    if (recent !== undefined) return recent.result;
    const entry = oldGeneration.get(text) ?? { result: compute(text) };
    if (newGeneration.size >= size) {
      oldGeneration = newGeneration;
      newGeneration = new Map();
    }
    newGeneration.set(text, entry);
    return entry.result;
  };
}
