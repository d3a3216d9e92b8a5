import type { Service, ServiceKey } from '../../../kube/types.ts';
import { exponentialBackoffMs } from '../../../lib/time.ts';

/**
 * Decides when the allocator writes back a status that another controller emptied or overwrote: the first time at once, then
 * after pauses that double, so that two controllers never overwrite each other at full speed. States of a Service:
 *
 *   (none) ──write──► pausing ──pause over──► watched ──QUIET_MS without another write──► (none)
 *                        ▲──────────write────────┘
 *
 * A Service whose status lbd took from another controller starts as `watched`, with no restore so far.
 */

const PAUSE_FIRST_MS = 1_000;
const PAUSE_LAST_MS = 600_000;
/** If no other controller changed the status for this long after the pause, the next restore is immediate again. */
const QUIET_MS = 600_000;

type Restored = {
  readonly uid: string;
  /** The number of restores in a row. */
  readonly count: number;
  readonly isPausing: boolean;
  readonly timer: NodeJS.Timeout;
};

export class StatusRestores {
  readonly #onDue: () => void;
  /** Bounded by the Services: the entry of a deleted one goes when its timer ends. */
  readonly #restored = new Map<ServiceKey, Restored>();

  /** lbd calls `onDue` when a pause is over. */
  constructor(onDue: () => void) {
    this.#onDue = onDue;
  }

  isDue({ key, uid }: Service): boolean {
    const known = this.#restored.get(key);
    return known?.uid !== uid || !known.isPausing;
  }

  /** Call this when a write restores the status of this Service. */
  begin({ key, uid }: Service): void {
    const known = this.#restored.get(key);
    clearTimeout(known?.timer);
    const count = known?.uid === uid ? known.count + 1 : 1;
    const timer = setTimeout(
      () => {
        this.#watch(key, { uid, count });
        this.#onDue();
      },
      exponentialBackoffMs(count, PAUSE_FIRST_MS, PAUSE_LAST_MS),
    );
    this.#restored.set(key, { uid, count, isPausing: true, timer: timer.unref() });
  }

  /** Call this when lbd has replaced the status that another controller wrote. */
  replaced({ key, uid }: Service): void {
    const known = this.#restored.get(key);
    if (known?.uid === uid) return;
    clearTimeout(known?.timer);
    this.#watch(key, { uid, count: 0 });
  }

  /** Whether lbd replaced or restored the status lately. */
  isContested({ key, uid }: Service): boolean {
    return this.#restored.get(key)?.uid === uid;
  }

  /** Services whose status another controller changed lately. */
  services(): readonly ServiceKey[] {
    return [...this.#restored].flatMap(([key, { count }]) => (count > 0 ? [key] : []));
  }

  close(): void {
    for (const { timer } of this.#restored.values()) clearTimeout(timer);
    this.#restored.clear();
  }

  #watch(key: ServiceKey, of: Pick<Restored, 'uid' | 'count'>): void {
    const timer = setTimeout(() => this.#restored.delete(key), QUIET_MS);
    this.#restored.set(key, { ...of, isPausing: false, timer: timer.unref() });
  }
}
