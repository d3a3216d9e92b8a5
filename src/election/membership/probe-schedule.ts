import type { Random } from '../../lib/prng.ts';

/** An item that stores its own index in a `ProbeSchedule`, so that it can be removed without a search. */
export type Positioned = { position: number };

/** Round-robin probe order, reshuffled each round (SWIM 4.3). A new member joins the current round, so none waits over two rounds. */
export class ProbeSchedule<T extends Positioned> {
  readonly #items: T[] = [];
  readonly #random: Random;
  #nextIndex = 0;
  #round = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  get size(): number {
    return this.#items.length;
  }

  /** The number of the current round. Each round shuffles the items, and returns each one once. */
  get round(): number {
    return this.#round;
  }

  add(item: T): void {
    const last = this.#items.length;
    const position = this.#nextIndex + this.#randomBelow(last - this.#nextIndex + 1);
    const displaced = this.#items[position];
    if (displaced !== undefined) this.#put(displaced, last);
    this.#put(item, position);
  }

  replace(item: T): void {
    this.#items[item.position] = item;
  }

  remove(item: T): void {
    let hole = item.position;
    if (hole < this.#nextIndex) {
      this.#nextIndex -= 1;
      const moved = this.#items[this.#nextIndex];
      if (moved !== undefined) this.#put(moved, hole);
      hole = this.#nextIndex;
    }
    const last = this.#items.pop();
    if (last !== undefined && hole < this.#items.length) this.#put(last, hole);
  }

  next(): T | undefined {
    if (this.#nextIndex >= this.#items.length) this.#shuffle();
    const item = this.#items[this.#nextIndex];
    if (item !== undefined) this.#nextIndex += 1;
    return item;
  }

  /** Returns up to `count` distinct random items that pass `accepts`. May return fewer if few items pass. */
  sample(count: number, accepts: (item: T) => boolean): T[] {
    const found: T[] = [];
    const size = this.#items.length;
    if (size <= 2 * count) {
      // The list is short, so walk it from a random index instead of drawing items at random.
      const start = this.#randomBelow(size);
      for (let step = 0; step < size && found.length < count; step++) {
        const item = this.#items[(start + step) % size];
        if (item !== undefined && accepts(item)) found.push(item);
      }
      return found;
    }
    for (let tries = 4 * count + 8; tries > 0 && found.length < count; tries--) {
      const item = this.#items[this.#randomBelow(size)];
      if (item !== undefined && !found.includes(item) && accepts(item)) found.push(item);
    }
    return found;
  }

  #shuffle(): void {
    for (let index = this.#items.length - 1; index > 0; index--) {
      const other = this.#randomBelow(index + 1);
      const current = this.#items[index];
      const swapped = this.#items[other];
      if (current === undefined || swapped === undefined) continue;
      this.#put(swapped, index);
      this.#put(current, other);
    }
    this.#nextIndex = 0;
    this.#round += 1;
  }

  #put(item: T, position: number): void {
    this.#items[position] = item;
    item.position = position;
  }

  #randomBelow(bound: number): number {
    return Math.floor(this.#random() * bound);
  }
}
