import type { Service, ServiceKey } from '../../kube/types.ts';
import { isSameSet } from '../../lib/comparison.ts';
import { ListFilter } from '../../lib/reuse/list-filter.ts';
import { valuesOf } from '../../lib/reuse/listed-map.ts';

/** Finds the Services that have a setting. A cache that lists the result, instead of all Services, outlasts the changes of the others. */
export class MatchingServices<Item extends Pick<Service, 'key'>> {
  readonly #matches: (service: Item) => boolean;
  readonly #filter = new ListFilter<Item>();
  #matching: readonly Item[] = [];
  #keys: ReadonlySet<string> = new Set();

  /** `matches` may read only the Service. */
  constructor(matches: (service: Item) => boolean) {
    this.#matches = matches;
  }

  /** The keys of the matching Services. Returns the same set while it has the same keys. */
  keysIn(services: ReadonlyMap<ServiceKey, Item>): ReadonlySet<string> {
    const matching = this.#filter.of(valuesOf(services), [], this.#matches);
    if (matching === this.#matching) return this.#keys;
    this.#matching = matching;
    const keys = new Set<string>(matching.map(({ key }) => key));
    if (!isSameSet(keys, this.#keys)) this.#keys = keys;
    return this.#keys;
  }
}
