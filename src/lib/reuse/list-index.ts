import { changesBetween } from './list-changes.ts';

const NO_ITEMS: readonly never[] = [];

/** Groups a list by key, like `Map.groupBy()`, and follows later versions of the list at the cost of their changes. */
export class ListIndex<Key, Item> {
  readonly #keyOf: (item: Item) => Key | undefined;
  readonly #groups = new Map<Key, readonly Item[]>();
  #items: readonly Item[] = [];

  /** Items whose key is undefined are left out. */
  constructor(keyOf: (item: Item) => Key | undefined) {
    this.#keyOf = keyOf;
  }

  /** The items with this key, in no particular order. The same array while they do not change. */
  get(key: Key): readonly Item[] {
    return this.#groups.get(key) ?? NO_ITEMS;
  }

  /** Takes the next version of the list. */
  update(items: readonly Item[]): void {
    const { added, removed } = changesBetween(this.#items, items);
    this.#items = items;
    const gone = new Set(removed);
    const changed = new Map<Key, Item[]>();
    for (const item of [...removed, ...added]) {
      const key = this.#keyOf(item);
      if (key === undefined) continue;
      const group = changed.get(key) ?? this.get(key).filter((each) => !gone.has(each));
      if (!gone.has(item)) group.push(item);
      changed.set(key, group);
    }
    for (const [key, group] of changed) {
      if (group.length === 0) this.#groups.delete(key);
      // An array that has grown reserves room for more items, and a copy does not.
      else this.#groups.set(key, group.slice());
    }
  }
}
