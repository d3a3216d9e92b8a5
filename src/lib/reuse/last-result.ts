import { isSameList } from '../comparison.ts';
import type { Steps } from '../steps.ts';

/**
 * Keeps the last result of a computation. `inputs` must list everything that it reads, as values that are compared with `===`.
 * So a mutable map must be listed as its `valuesOf()`.
 */
export class LastResult<Result> {
  #last: { readonly inputs: readonly unknown[]; readonly result: Result } | undefined;

  of(inputs: readonly unknown[], compute: () => Result): Result {
    if (this.#last === undefined || !isSameList(inputs, this.#last.inputs))
      this.#last = { inputs, result: compute() };
    return this.#last.result;
  }

  *inSteps(inputs: readonly unknown[], compute: () => Steps<Result>): Steps<Result> {
    if (this.#last === undefined || !isSameList(inputs, this.#last.inputs))
      this.#last = { inputs, result: yield* compute() };
    return this.#last.result;
  }
}

/** Keeps the last version of a list, so that an equal list is also the same array. */
export class LastList<Item> {
  #last: readonly Item[] = [];

  of(list: readonly Item[]): readonly Item[] {
    if (!isSameList(list, this.#last)) this.#last = list;
    return this.#last;
  }
}
