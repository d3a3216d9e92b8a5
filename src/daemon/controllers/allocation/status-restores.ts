import type { Service, ServiceKey } from '../../../kube/types.ts';
import { exponentialBackoffMs } from '../../../lib/time.ts';

/**
 * Rate limits restoring a status that another controller overwrote, so that two controllers never fight at full speed. The first
 * restore is immediate, and later ones back off exponentially. States of a Service:
 *
 *   (none) ──write──► backoff ──timer──► watched ──QUIET_MS without another write──► (none)
 *                        ▲───────write──────┘
 *
 * A Service whose status lbd took over from another controller starts as `watched`, with no restores.
 */

const PAUSE_FIRST_MS = 1_000;
const PAUSE_LAST_MS = 600_000;
/** After this long without another overwrite, the backoff resets. */
const QUIET_MS = 600_000;

type Restored = {
  readonly uid: string;
  /** The number of consecutive restores. */
  readonly count: number;
  readonly isPausing: boolean;
  readonly timer: NodeJS.Timeout;
};

export class StatusRestores {
  readonly #onDue: () => void;
  /** Bounded by the number of Services: a deleted Service's entry expires with its timer. */
  readonly #restored = new Map<ServiceKey, Restored>();

  /** `onDue` is called when a backoff ends. */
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

  /** Whether lbd recently replaced or restored the Service's status. */
  isContested({ key, uid }: Service): boolean {
    return this.#restored.get(key)?.uid === uid;
  }

  /** Services whose status another controller recently overwrote. */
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
