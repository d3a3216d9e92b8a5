import { isSameList } from '../comparison.ts';
import { alignLists } from './list-changes.ts';

const UNTESTED = 0;
const PASSED = 1;
const FAILED = 2;

/** Filters a list, and reuses the last verdict for each item that is still the same object. */
export class ListFilter<Item> {
  #inputs: readonly unknown[] = [];
  #items: readonly Item[] = [];
  #verdicts = new Uint8Array(0);
  #passed: readonly Item[] = [];

  /** `inputs` lists everything that `test` reads besides the item, as for `LastResult`. Returns the same array while the same items pass. */
  of(items: readonly Item[], inputs: readonly unknown[], test: (item: Item) => boolean): readonly Item[] {
    const areInputsSame = isSameList(inputs, this.#inputs);
    if (areInputsSame && items === this.#items) return this.#passed;
    const verdicts = new Uint8Array(items.length);
    if (areInputsSame)
      for (const { index, oldIndex, length } of alignLists(this.#items, items).kept)
        verdicts.set(this.#verdicts.subarray(oldIndex, oldIndex + length), index);
    const passed = items.filter((item, index) => {
      if (verdicts[index] === UNTESTED) verdicts[index] = test(item) ? PASSED : FAILED;
      return verdicts[index] === PASSED;
    });
    this.#inputs = inputs;
    this.#items = items;
    this.#verdicts = verdicts;
    if (!isSameList(passed, this.#passed)) this.#passed = passed;
    return this.#passed;
  }
}
