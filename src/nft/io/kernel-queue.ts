import { errorText } from '../../lib/errors.ts';

/** Minimum delay between two rule updates. Gossip changes come in bursts: the first is applied at once, and the rest are batched. */
const MIN_SYNC_GAP_MS = 50;
/** After a sync, wait this many times its duration. Otherwise membership churn could use all CPU time of a busy host. */
const SYNC_DELAY_FACTOR = 3;

/** Serializes and rate-limits a feature's changes to kernel rules. */
export class KernelQueue {
  readonly #sync: () => Promise<void>;
  readonly #onFailure: (reason: string) => void;
  #isOpen = false;
  #isSyncDue = false;
  /** True from when a rate-limited sync begins to wait for its turn until it has ended. Requests made meanwhile are merged. */
  #isThrottled = false;
  /** The earliest `performance.now()` for the next rate-limited sync. A timer runs only if one is requested before then. */
  #nextSyncAtMs = Number.NEGATIVE_INFINITY;
  #isUrgentSyncQueued = false;
  #throttleTimer: NodeJS.Timeout | undefined;
  /** Resolves when all queued work is done. */
  #queueTail: Promise<void> = Promise.resolve();

  /** `sync` applies the desired state to the kernel. `onFailure` receives the error text when any queued work throws. */
  constructor(sync: () => Promise<void>, onFailure: (reason: string) => void) {
    this.#sync = sync;
    this.#onFailure = onFailure;
  }

  /** Starts accepting work. Until this call, the queue drops work instead of running it. */
  open(): void {
    this.#isOpen = true;
  }

  /** Requests a rate-limited update of the kernel rules. Call it when anything that the rules depend on may have changed. */
  schedule(): void {
    this.#isSyncDue = true;
    if (this.#isThrottled || !this.#isOpen) return;
    this.#isThrottled = true;
    const enqueueSync = () => void this.enqueue(() => this.#syncThenDelay());
    const remainingMs = this.#nextSyncAtMs - performance.now();
    if (remainingMs > 0) this.#throttleTimer = setTimeout(enqueueSync, remainingMs).unref();
    else setImmediate(enqueueSync);
  }

  /** Requests a sync that bypasses the rate limit. Calls made before the sync starts are coalesced. */
  scheduleNow(): void {
    if (this.#isUrgentSyncQueued || !this.#isOpen) return;
    this.#isUrgentSyncQueued = true;
    void this.enqueue(() => {
      this.#isUrgentSyncQueued = false;
      return this.#sync();
    });
  }

  async #syncThenDelay(): Promise<void> {
    this.#isSyncDue = false;
    const startedAt = performance.now();
    try {
      await this.#sync();
    } finally {
      const endedAt = performance.now();
      this.#nextSyncAtMs = endedAt + Math.max(MIN_SYNC_GAP_MS, SYNC_DELAY_FACTOR * (endedAt - startedAt));
      this.#isThrottled = false;
      if (this.#isSyncDue) this.schedule();
    }
  }

  /** Runs `work` after all earlier work, and resolves when it is done. */
  enqueue(work: () => Promise<void>): Promise<void> {
    this.#queueTail = this.#queueTail
      .then(() => (this.#isOpen ? work() : undefined))
      .catch((error: unknown) => this.#onFailure(errorText(error)));
    return this.#queueTail;
  }

  close(): Promise<void> {
    this.#isOpen = false;
    clearTimeout(this.#throttleTimer);
    return this.#queueTail;
  }
}
