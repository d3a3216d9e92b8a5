/**
 * Rate limits restoring a status that another controller overwrote, so that two controllers never fight at full speed. The first
 * restore is immediate, and later ones back off exponentially. States of a Service:
 *
 *   (none) ──write──► backoff ──timer──► watched ──BACKOFF_RESET_MS without another write──► (none)
 *                        ▲───────write──────┘
 *
 * A Service whose status lbd took over from another controller starts as `watched`, with no restores.
 */

import type { Service, ServiceKey } from '../../../kube/types.ts';
import { exponentialBackoffMs } from '../../../lib/time.ts';

const MIN_BACKOFF_MS = 1_000;
const MAX_BACKOFF_MS = 600_000;
/** The backoff for restoring a Service's status resets once no other controller has overwritten it for this long. */
const BACKOFF_RESET_MS = 600_000;

type RestoreState = {
  readonly uid: string;
  readonly restoreCount: number;
  readonly isBackingOff: boolean;
  readonly timer: NodeJS.Timeout;
};

export class StatusRestores {
  readonly #onDue: () => void;
  /** The backoff state of each Service whose status was overwritten. A deleted Service's entry expires with its timer. */
  readonly #states = new Map<ServiceKey, RestoreState>();

  /** `onDue` is called when a Service's backoff ends, so that its status may be restored again. */
  constructor(onDue: () => void) {
    this.#onDue = onDue;
  }

  isDue({ key, uid }: Service): boolean {
    const state = this.#states.get(key);
    return state?.uid !== uid || !state.isBackingOff;
  }

  /** Starts or doubles the Service's backoff. Call this when lbd restores a status that another controller overwrote. */
  noteRestore({ key, uid }: Service): void {
    const state = this.#states.get(key);
    clearTimeout(state?.timer);
    const restoreCount = state?.uid === uid ? state.restoreCount + 1 : 1;
    const timer = setTimeout(
      () => {
        this.#startResetTimer(key, { uid, restoreCount });
        this.#onDue();
      },
      exponentialBackoffMs(restoreCount, MIN_BACKOFF_MS, MAX_BACKOFF_MS),
    );
    this.#states.set(key, { uid, restoreCount, isBackingOff: true, timer: timer.unref() });
  }

  /** Call this when lbd has replaced the status that another controller wrote. */
  noteReplacement({ key, uid }: Service): void {
    const state = this.#states.get(key);
    if (state?.uid === uid) return;
    clearTimeout(state?.timer);
    this.#startResetTimer(key, { uid, restoreCount: 0 });
  }

  /** Whether lbd recently replaced or restored the Service's status. */
  isContested({ key, uid }: Service): boolean {
    return this.#states.get(key)?.uid === uid;
  }

  /** Services whose status another controller recently overwrote. */
  services(): readonly ServiceKey[] {
    return [...this.#states].flatMap(([key, { restoreCount }]) => (restoreCount > 0 ? [key] : []));
  }

  close(): void {
    for (const { timer } of this.#states.values()) clearTimeout(timer);
    this.#states.clear();
  }

  #startResetTimer(key: ServiceKey, counter: Pick<RestoreState, 'uid' | 'restoreCount'>): void {
    const timer = setTimeout(() => this.#states.delete(key), BACKOFF_RESET_MS);
    this.#states.set(key, { ...counter, isBackingOff: false, timer: timer.unref() });
  }
}
