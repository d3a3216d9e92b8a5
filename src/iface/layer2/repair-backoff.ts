import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Backoff for repairs of kernel state that another program changes. The first repair is immediate. The delay doubles each time a
 * repair is undone at once, so that two competing programs do not exhaust the CPU. It resets after a repair that lasts.
 */

const PAUSE_FIRST_MS = 50;
const PAUSE_LAST_MS = 1_000;
/** A repair has lasted if it survives for twice its backoff delay plus this margin. */
const UNDONE_MS = 100;

/** The time of an object's last repair, and the minimum delay before the next one. */
export type Repaired = { readonly at: Instant; readonly pauseMs: number };

/** Returns the backoff state after another repair. `last` is the state after the previous repair, if any. */
export function repairedAgain(last: Repaired | undefined, now: Instant): Repaired {
  const pauseMs = last === undefined || hasLasted(last, now) ? PAUSE_FIRST_MS : 2 * last.pauseMs;
  return { at: now, pauseMs: Math.min(PAUSE_LAST_MS, pauseMs) };
}

export function nextRepairAt({ at, pauseMs }: Repaired): Instant {
  return after(at, pauseMs);
}

function hasLasted({ at, pauseMs }: Repaired, now: Instant): boolean {
  return now > after(at, 2 * pauseMs + UNDONE_MS);
}

/** Repair backoff for several objects, by key. Bounded by the objects that were repaired in about the last two seconds. */
export class RepairPace {
  readonly #repaired = new Map<string, Repaired>();

  dueAt(key: string): Instant | undefined {
    const last = this.#repaired.get(key);
    return last === undefined ? undefined : nextRepairAt(last);
  }

  /** Records a repair of the object `key`. */
  count(key: string, now: Instant): void {
    this.#repaired.set(key, repairedAgain(this.#repaired.get(key), now));
    for (const [each, repaired] of this.#repaired) if (hasLasted(repaired, now)) this.#repaired.delete(each);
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
