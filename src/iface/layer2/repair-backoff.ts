import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Backoff for repairs of kernel state that another program changes. The first repair is immediate. The delay doubles each time a
 * repair is undone at once, so that two competing programs do not exhaust the CPU. It resets after a repair that lasts.
 */

const MIN_BACKOFF_MS = 50;
const MAX_BACKOFF_MS = 1_000;
/** A repair has lasted if it survives for twice its backoff delay plus this margin. */
const STABLE_MARGIN_MS = 100;

/** The time of an object's last repair, and the minimum delay before the next one. */
export type LastRepair = { readonly at: Instant; readonly backoffMs: number };

/** Returns the backoff state after another repair. `last` is the state after the previous repair, if any. */
export function backoffAfterRepair(last: LastRepair | undefined, now: Instant): LastRepair {
  const backoffMs = last === undefined || hasLasted(last, now) ? MIN_BACKOFF_MS : 2 * last.backoffMs;
  return { at: now, backoffMs: Math.min(MAX_BACKOFF_MS, backoffMs) };
}

export function nextRepairAt({ at, backoffMs }: LastRepair): Instant {
  return after(at, backoffMs);
}

function hasLasted({ at, backoffMs }: LastRepair, now: Instant): boolean {
  return now > after(at, 2 * backoffMs + STABLE_MARGIN_MS);
}

/** Repair backoff for several objects, by key. Bounded by the objects that were repaired in about the last two seconds. */
export class RepairBackoff {
  readonly #lastRepairs = new Map<string, LastRepair>();

  dueAt(key: string): Instant | undefined {
    const last = this.#lastRepairs.get(key);
    return last === undefined ? undefined : nextRepairAt(last);
  }

  /** Records a repair of the object `key`. */
  recordRepair(key: string, now: Instant): void {
    this.#lastRepairs.set(key, backoffAfterRepair(this.#lastRepairs.get(key), now));
    for (const [each, repaired] of this.#lastRepairs)
      if (hasLasted(repaired, now)) this.#lastRepairs.delete(each);
  }

  /** Returns the `items` that may be repaired now, and when the next of the remaining items is due. */
  due<Item>(
    items: readonly Item[],
    keyOf: (item: Item) => string,
    now: Instant,
  ): { readonly due: readonly Item[]; readonly nextAt: Instant } {
    let nextAt: Instant = NEVER;
    const due = items.filter((item) => {
      const at = this.dueAt(keyOf(item));
      if (at === undefined || at <= now) return true;
      nextAt = earliest(nextAt, at);
      return false;
    });
    return { due, nextAt };
  }
}
