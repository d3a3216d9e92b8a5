/**
 * Backoff for repairs of kernel state that another program changes. The first repair is immediate. The delay doubles each time a
 * repair is undone at once, so that two competing programs do not exhaust the CPU. It resets after a repair that lasts.
 */

import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

const MIN_BACKOFF_MS = 50;
const MAX_BACKOFF_MS = 1_000;
/** A repair counts as lasting if it holds for twice the current backoff plus this margin. The backoff then resets. */
const STABLE_MARGIN_MS = 100;

/** When lbd last repaired an address, route or rule, and the minimum delay before the next repair. */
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

/** Repair backoff for several kernel objects, such as routes, by key. Only those repaired in the last two seconds use memory. */
export class RepairBackoff {
  readonly #lastRepairs = new Map<string, LastRepair>();

  dueAt(key: string): Instant | undefined {
    const last = this.#lastRepairs.get(key);
    return last === undefined ? undefined : nextRepairAt(last);
  }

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
