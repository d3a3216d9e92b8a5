/** A map that is updated in place, and can still be the input of a cached result: see `valuesOf()`. */
export class ListedMap<Key, Value> extends Map<Key, Value> {
  #list: readonly Value[] | undefined;

  // biome-ignore lint/complexity/noUselessConstructor: `Map` would call `set()` for initial entries before `#list` exists.
  constructor() {
    super();
  }

  get list(): readonly Value[] {
    this.#list ??= [...this.values()];
    return this.#list;
  }

  override set(key: Key, value: Value): this {
    this.#list = undefined;
    return super.set(key, value);
  }

  override delete(key: Key): boolean {
    if (this.has(key)) this.#list = undefined;
    return super.delete(key);
  }

  override clear(): void {
    this.#list = undefined;
    super.clear();
  }
}

/** The map's values. A `ListedMap` returns the same array until it changes. Any other map may have changed, and returns a new one. */
export function valuesOf<Value>(map: ReadonlyMap<unknown, Value>): readonly Value[] {
  return map instanceof ListedMap ? map.list : [...map.values()];
}
