import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * How soon lbd repairs the same thing again. The first repair is immediate. Each time another program undoes it right away,
 * the pause doubles, so that two programs that fight over it do not use up the CPU. After a repair that lasted, the next
 * one is immediate again.
 */

const PAUSE_FIRST_MS = 50;
const PAUSE_LAST_MS = 1_000;
/** A repair has lasted when nobody undid it for twice its pause and this long. */
const UNDONE_MS = 100;

/** The last repair of a thing: when it was done, and the pause before the next one. */
export type Repaired = { readonly at: Instant; readonly pauseMs: number };

/** Counts one more repair of a thing whose last repair was `last`, if any. */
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

/** Repair paces of several things, by key. Bounded by the things repaired within the last two seconds or so. */
export class RepairPace {
  readonly #repaired = new Map<string, Repaired>();

  dueAt(key: string): Instant | undefined {
    const last = this.#repaired.get(key);
    return last === undefined ? undefined : nextRepairAt(last);
  }

  /** lbd has repaired `key`. */
  count(key: string, now: Instant): void {
    this.#repaired.set(key, repairedAgain(this.#repaired.get(key), now));
    for (const [each, repaired] of this.#repaired) if (hasLasted(repaired, now)) this.#repaired.delete(each);
  }

  /** Returns the `items` that may be repaired now, and when the next of the others may. */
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
