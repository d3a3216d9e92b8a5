/** Remembers at least the last `size` values that were added, and at most twice as many. */
export class RecentSet<Value> {
  readonly #generationSize: number;
  #newGeneration = new Set<Value>();
  #oldGeneration = new Set<Value>();

  constructor(size: number) {
    this.#generationSize = size;
  }

  has(value: Value): boolean {
    return this.#newGeneration.has(value) || this.#oldGeneration.has(value);
  }

  add(value: Value): void {
    if (this.#newGeneration.size >= this.#generationSize) {
      this.#oldGeneration = this.#newGeneration;
      this.#newGeneration = new Set();
    }
    this.#newGeneration.add(value);
  }
}
