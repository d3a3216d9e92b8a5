import { errorText } from '../../../../lib/errors.ts';

/** Member and claim changes come in bursts. The first is applied at once, and later ones are batched for at least this long. */
const TOGETHER_MS = 50;
/** After a sync, wait this many times its duration. Otherwise membership churn could use all CPU time of a busy host. */
const PAUSE_PER_WORK = 3;

/** Serializes and rate-limits a feature's changes to kernel rules. */
export class KernelWork {
  readonly #follow: () => Promise<void>;
  readonly #failed: (reason: string) => void;
  #isOpen = false;
  #isDue = false;
  /** True from the first scheduled sync until the end of the delay that follows it. */
  #isFollowing = false;
  /** True while a sync that `scheduleNow()` queued has not started. */
  #isQueued = false;
  #pause: NodeJS.Timeout | undefined;
  /** Resolves when all queued work is done. */
  #last: Promise<void> = Promise.resolve();

  /** `sync` applies the desired state to the kernel. `onFailure` receives the error text when any queued work throws. */
  constructor(follow: () => Promise<void>, failed: (reason: string) => void) {
    this.#follow = follow;
    this.#failed = failed;
  }

  /** Starts accepting work. Work that is due before this call is skipped. */
  open(): void {
    this.#isOpen = true;
  }

  /** Requests a rate-limited sync. Call it when an input of the rules may have changed. */
  schedule(): void {
    this.#isDue = true;
    if (this.#isFollowing || !this.#isOpen) return;
    this.#isFollowing = true;
    setImmediate(() => void this.do(() => this.#followNow()));
  }

  /** Requests a sync that bypasses the rate limit. Calls made before the sync starts are coalesced. */
  scheduleNow(): void {
    if (this.#isQueued || !this.#isOpen) return;
    this.#isQueued = true;
    void this.do(() => {
      this.#isQueued = false;
      return this.#follow();
    });
  }

  async #followNow(): Promise<void> {
    this.#isDue = false;
    const startedAt = performance.now();
    try {
      await this.#follow();
    } finally {
      const pauseMs = Math.max(TOGETHER_MS, PAUSE_PER_WORK * (performance.now() - startedAt));
      this.#pause = setTimeout(() => {
        this.#isFollowing = false;
        if (this.#isDue) this.schedule();
      }, pauseMs).unref();
    }
  }

  /** Runs `work` after all earlier work, and resolves when it is done. */
  do(work: () => Promise<void>): Promise<void> {
    this.#last = this.#last
      .then(() => (this.#isOpen ? work() : undefined))
      .catch((error: unknown) => this.#failed(errorText(error)));
    return this.#last;
  }

  close(): Promise<void> {
    this.#isOpen = false;
    clearTimeout(this.#pause);
    return this.#last;
  }
}
