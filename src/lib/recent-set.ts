/** Remembers at least the last `size` values that were added, and at most twice as many. */
export class RecentSet<Value> {
  readonly #size: number;
  #newGeneration = new Set<Value>();
  #oldGeneration = new Set<Value>();

  constructor(size: number) {
    this.#size = size;
  }

  has(value: Value): boolean {
    return this.#newGeneration.has(value) || this.#oldGeneration.has(value);
  }

  add(value: Value): void {
    if (this.#newGeneration.size >= this.#size) {
      this.#oldGeneration = this.#newGeneration;
      this.#newGeneration = new Set();
    }
    this.#newGeneration.add(value);
  }
}
