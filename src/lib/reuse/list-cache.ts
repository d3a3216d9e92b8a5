import { isSameList } from '../comparison.ts';
import { eachInSteps, type Steps } from '../steps.ts';
import { alignLists } from './list-changes.ts';

type Mapping<Item, Result> = {
  /** Everything that `compute` reads for all items alike, as for `LastResult`. If one differs, all results are computed again. */
  readonly inputs: readonly unknown[];
  /** `previous` is the last result in the item's place. It may be another item's, but parts that are equal can be taken from it. */
  readonly compute: (item: Item, previous: Result | undefined) => Result;
  /** Whether what `compute` has read for this one item is unchanged. Default: it reads only the item and `inputs`. */
  readonly isCurrent?: ((result: Result) => boolean) | undefined;
};

/** Maps a list, and reuses the last result for each item that is still the same object. */
export class ListCache<Item, Result extends object> {
  #last: {
    readonly inputs: readonly unknown[];
    readonly items: readonly Item[];
    readonly results: readonly Result[];
  } = { inputs: [], items: [], results: [] };

  /** Returns the same array while no result changes. If the caller stops early, the cache stays as it was. */
  *map(
    items: readonly Item[],
    { inputs, compute, isCurrent }: Mapping<Item, Result>,
  ): Steps<readonly Result[]> {
    const last = this.#last;
    const { kept, added } = alignLists(last.items, items);
    const areInputsSame = isSameList(inputs, last.inputs);
    const results = new Array<Result>(items.length);
    const outdated = [...added];
    for (const { index, oldIndex, length } of kept)
      for (let offset = 0; offset < length; offset++) {
        const result = last.results[oldIndex + offset] as Result;
        if (areInputsSame && isCurrent?.(result) !== false) results[index + offset] = result;
        else outdated.push({ index: index + offset, oldIndex: oldIndex + offset });
      }
    // A computation with limited resources serves the first items first.
    outdated.sort((left, right) => left.index - right.index);
    yield* eachInSteps(outdated, ({ index, oldIndex }) => {
      results[index] = compute(items[index] as Item, last.results[oldIndex]);
    });
    this.#last = { inputs, items, results: isSameList(results, last.results) ? last.results : results };
    return this.#last.results;
  }
}
