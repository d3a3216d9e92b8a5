/** A long computation that can be suspended at each `yield` to let the event loop run. */
export type Steps<Result> = Generator<void, Result>;

/** How many items to process between two yields. Small enough that they take a few milliseconds at most. */
const ITEMS_PER_STEP = 500;

/** Runs all steps of `work` synchronously and returns the result. */
export function runAllSteps<Result>(work: Iterator<unknown, Result>): Result {
  let step = work.next();
  while (step.done !== true) step = work.next();
  return step.value;
}

/** Calls `work` for each item, and yields regularly to let the event loop run. */
export function* eachInSteps<Item>(
  items: Iterable<Item>,
  work: (item: Item, index: number) => void,
): Steps<void> {
  const iterator = items[Symbol.iterator]();
  let index = 0;
  const step = (): boolean => {
    for (const end = index + ITEMS_PER_STEP; index < end; index++) {
      const next = iterator.next();
      if (next.done === true) return false;
      work(next.value, index);
    }
    return true;
  };
  while (step()) yield;
}

/** Maps the items with `convert`, and yields regularly to let the event loop run. */
export function* mapInSteps<Item, Result>(
  items: Iterable<Item>,
  convert: (item: Item, index: number) => Result,
): Steps<Result[]> {
  const results: Result[] = [];
  yield* eachInSteps(items, (item, index) => results.push(convert(item, index)));
  return results;
}
