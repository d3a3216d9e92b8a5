import { type Instant, NEVER } from './time.ts';

type Alarm<Key> = { readonly key: Key; readonly at: Instant; readonly order: number };

/** The heap is rebuilt only if it has at least this many replaced or cancelled alarms. */
const MIN_STALE_ALARMS = 64;

/**
 * A priority queue with at most one deadline per key. Replaced and cancelled alarms stay in the binary heap until they reach the top
 * or outnumber the live alarms. Equal deadlines expire in the order in which they were set.
 */
export class Alarms<Key> {
  readonly #alarmsByKey = new Map<Key, Alarm<Key>>();
  #heap: Alarm<Key>[] = [];
  #nextOrder = 0;

  get size(): number {
    return this.#alarmsByKey.size;
  }

  get(key: Key): Instant {
    return this.#alarmsByKey.get(key)?.at ?? NEVER;
  }

  keys(): IteratorObject<Key> {
    return this.#alarmsByKey.keys();
  }

  has(key: Key): boolean {
    return this.#alarmsByKey.has(key);
  }

  /** Sets or replaces the deadline of `key`. `NEVER` cancels it. */
  set(key: Key, at: Instant): void {
    if (at === NEVER) return this.cancel(key);
    const alarm = { key, at, order: this.#nextOrder };
    this.#nextOrder += 1;
    this.#alarmsByKey.set(key, alarm);
    if (this.#heap.length > 2 * this.#alarmsByKey.size + MIN_STALE_ALARMS) this.#rebuildHeap();
    else this.#heapPush(alarm);
  }

  cancel(key: Key): void {
    this.#alarmsByKey.delete(key);
  }

  first(): Instant {
    return this.#firstLiveAlarm()?.at ?? NEVER;
  }

  /** Returns the first key that is due at `now`, without removing its alarm. */
  peekDue(now: Instant): Key | undefined {
    const top = this.#firstLiveAlarm();
    return top !== undefined && top.at <= now ? top.key : undefined;
  }

  /** Removes and returns all keys that are due at `now`, earliest first. */
  takeDue(now: Instant): readonly Key[] {
    const due: Key[] = [];
    for (let top = this.#firstLiveAlarm(); top !== undefined && top.at <= now; top = this.#firstLiveAlarm()) {
      due.push(top.key);
      this.#alarmsByKey.delete(top.key);
    }
    return due;
  }

  #firstLiveAlarm(): Alarm<Key> | undefined {
    for (let top = this.#heap[0]; top !== undefined; top = this.#heap[0]) {
      if (this.#alarmsByKey.get(top.key) === top) return top;
      this.#heapPop();
    }
    return undefined;
  }

  #rebuildHeap(): void {
    this.#heap = [];
    for (const alarm of this.#alarmsByKey.values()) this.#heapPush(alarm);
  }

  #heapPush(alarm: Alarm<Key>): void {
    const heap = this.#heap;
    let at = heap.length;
    while (at > 0) {
      const parentIndex = (at - 1) >> 1;
      const parent = heap[parentIndex];
      if (parent === undefined || isBefore(parent, alarm)) break;
      heap[at] = parent;
      at = parentIndex;
    }
    heap[at] = alarm;
  }

  #heapPop(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let at = 0;
    for (;;) {
      const [left, right] = [heap[2 * at + 1], heap[2 * at + 2]];
      if (left === undefined) break;
      const isRight = right !== undefined && isBefore(right, left);
      const earlierChild = isRight ? right : left;
      if (isBefore(last, earlierChild)) break;
      heap[at] = earlierChild;
      at = 2 * at + (isRight ? 2 : 1);
    }
    heap[at] = last;
  }
}

function isBefore<Key>(left: Alarm<Key>, right: Alarm<Key>): boolean {
  return left.at === right.at ? left.order < right.order : left.at < right.at;
}
