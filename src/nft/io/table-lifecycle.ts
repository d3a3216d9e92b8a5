/**
 * The life cycle that all of lbd's nftables tables share. Tables need no repair, because only their socket can change them.
 *
 *   in sync ──the kernel rejects a change──► rejected: reported as a problem, and retried with backoff
 *      ▲──a change succeeds, or the table is no longer wanted──┘
 */

import { KernelQueue } from './kernel-queue.ts';

/** The delay before the first retry. It doubles with each further one. */
export const FIRST_RETRY_MS = 1_000;
const MAX_RETRY_MS = 30_000;

export type Reporting<Problem> = {
  /** Called for the first rejection in a row. */
  readonly onRejected: (reason: string) => void;
  readonly problems: (reason: string) => readonly Problem[];
};

type LifecycleOptions<Problem> = Reporting<Problem> & {
  /** Sends the changes, and passes the outcome to `record()`. An exception in any queued work counts as a rejection. */
  readonly sync: () => Promise<void>;
  /** Called for each rejection, to discard the state that incremental updates build on. */
  readonly forget?: () => void;
};

export class TableLifecycle<Problem> extends KernelQueue {
  readonly #options: LifecycleOptions<Problem>;
  #error: string | undefined;
  #isBackingOff = false;
  #retryTimer: NodeJS.Timeout | undefined;

  constructor(options: LifecycleOptions<Problem>) {
    super(options.sync, (reason) => this.record(reason));
    this.#options = options;
  }

  get error(): string | undefined {
    return this.#error;
  }

  /** True from a rejection until the next retry. Syncs still run meanwhile, and may use this to skip a costly change. */
  get isBackingOff(): boolean {
    return this.#isBackingOff;
  }

  problems(): readonly Problem[] {
    return this.#error === undefined ? [] : this.#options.problems(this.#error);
  }

  /** Records the kernel's error, or undefined if the tables are now as wanted, which includes absent. */
  record(error: string | undefined): void {
    const wasInSync = this.#error === undefined;
    this.#error = error;
    this.#isBackingOff = error !== undefined;
    if (error === undefined) return clearTimeout(this.#retryTimer);
    this.#options.forget?.();
    if (!wasInSync) return;
    this.#retryAfter(FIRST_RETRY_MS);
    this.#options.onRejected(error);
  }

  /** Syncs without waiting for the backoff. */
  retryNow(): void {
    this.#isBackingOff = false;
    this.scheduleNow();
  }

  override async close(): Promise<void> {
    await super.close();
    clearTimeout(this.#retryTimer);
  }

  /** The timer restarts itself, so the retries continue after a sync that had to wait and recorded nothing. */
  #retryAfter(delayMs: number): void {
    this.#retryTimer = setTimeout(() => {
      this.#retryAfter(Math.min(2 * delayMs, MAX_RETRY_MS));
      this.retryNow();
    }, delayMs).unref();
  }
}
