import { errorText } from '../../../../lib/errors.ts';

/** Changes of members and claims come in groups. The first one is carried out at once. */
const TOGETHER_MS = 50;
/** Then lbd waits this many times as long as the work took. Otherwise a busy host could do nothing else while members come and go. */
const PAUSE_PER_WORK = 3;

/** Changes rules in the kernel, one thing at a time. */
export class KernelWork {
  readonly #follow: () => Promise<void>;
  readonly #failed: (reason: string) => void;
  #isOpen = false;
  #isDue = false;
  /** From the first change until the end of the pause. */
  #isFollowing = false;
  /** `scheduleNow()` has queued work that has not begun. */
  #isQueued = false;
  #pause: NodeJS.Timeout | undefined;
  /** Ends when the kernel has all changes. */
  #last: Promise<void> = Promise.resolve();

  /** `follow`: carries out what changed. `failed`: learns why the kernel or the host refused something. */
  constructor(follow: () => Promise<void>, failed: (reason: string) => void) {
    this.#follow = follow;
    this.#failed = failed;
  }

  /** Before this, nothing is carried out. */
  open(): void {
    this.#isOpen = true;
  }

  /** Something that the rules depend on may have changed. */
  schedule(): void {
    this.#isDue = true;
    if (this.#isFollowing || !this.#isOpen) return;
    this.#isFollowing = true;
    setImmediate(() => void this.do(() => this.#followNow()));
  }

  /** The same without the pause. Calls that come before the work begins share it. */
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

  /** Resolves when `work` is done, after all that was asked for before. */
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
