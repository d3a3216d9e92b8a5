/**
 * Every reconciliation runs the same code on the whole cluster. To keep that cheap, pure functions reuse their last result for each Service,
 * VIP or EndpointSlice that has not changed. There is no second code path for changes: after a restart, the caches are just empty.
 *
 * A cache lists everything that its function reads, as values that are compared by identity. A missing input leaves a stale result, which
 * can lose traffic.
 *
 * - A watch replaces an object when it changes, and a reload replaces the configuration. So the same object means the same content.
 * - A map that is updated in place is a `ListedMap`. Other mutable state has a counter, such as `VipModes.generation`.
 * - A result that depends on the time or on the members is not reused. That applies to a VIP whose pods are moving, to a shared VIP with a
 *   `Local` Service, to an egress IP, and to the placement of routed VIPs.
 * - A function returns the previous object or array if its new result is equal, so that the next stage can skip it too.
 *
 * `LastResult` keeps one result, `ListCache` one per item, and `ListFilter` the items that pass a test.
 *
 * `test/unit/daemon/reuse.test.ts` applies random changes to a cluster, and compares a reconciler that keeps running with a new one after
 * each. If a cached function reads something new, add it to the cache's inputs, and add a change of it to `changing-cluster.ts`.
 */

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
