import { threadCpuMs } from '../../../sys/clock.ts';

/**
 * Serializes and rate-limits requests on the control socket. Building a response blocks the event loop, which also renews VIPs and
 * sends heartbeats. So a delay follows each response: a client that polls in a loop gets slow responses, and delays nothing else.
 */

/** The maximum share of the event loop's time that responses may use. */
const LARGEST_SHARE = 0.2;
/** Minimum delay between responses. It covers HTTP handling, whose CPU time is not measured. */
export const PAUSE_MIN_MS = 5;
/** A request that has waited this long skips the delay, because lbctl times out after 5 s. */
export const WAIT_MAX_MS = 1_000;

type Waiting = {
  readonly key: unknown;
  readonly make: () => unknown;
  readonly isGone: () => boolean;
  readonly sinceMs: number;
  readonly resolve: (answer: unknown) => void;
};

export class AnswerQueue {
  readonly #nowMs: () => number;
  readonly #cpuMs: () => number;
  /** Oldest first. Bounded by the connection limit, because each connection has one request. */
  #waiting: readonly Waiting[] = [];
  /** When the delay after the last response ends. */
  #dueMs = 0;
  #timer: NodeJS.Timeout | undefined;

  /** `cpuMs` returns this thread's CPU time. On a busy host, wall time would include other processes. */
  constructor(nowMs: () => number = () => performance.now(), cpuMs: () => number = threadCpuMs) {
    this.#nowMs = nowMs;
    this.#cpuMs = cpuMs;
  }

  /**
   * Queues a request and resolves with the result of `build`. Waiting requests with the same key share one call, made after the last
   * of them arrived. A request is dropped once `isAborted` returns true.
   */
  add<Answer>(key: unknown, make: () => Answer, isGone: () => boolean): Promise<Awaited<Answer>> {
    const { promise, resolve } = Promise.withResolvers<unknown>();
    this.#forgetGone();
    this.#waiting = [...this.#waiting, { key, make, isGone, sinceMs: this.#nowMs(), resolve }];
    this.#wait();
    return promise as Promise<Awaited<Answer>>;
  }

  #wait(): void {
    const [first] = this.#waiting;
    if (first === undefined || this.#timer !== undefined) return;
    const next = () => {
      this.#timer = undefined;
      // `chargeCpu()` may have extended the delay meanwhile.
      if (this.#pauseMs(first) <= 0) this.#answerNext();
      this.#wait();
    };
    // Wait at least 1 ms, so that the event loop can do other work. `unref()` lets a stopped lbd exit.
    this.#timer = setTimeout(next, Math.max(1, this.#pauseMs(first))).unref();
  }

  #pauseMs({ sinceMs }: Waiting): number {
    return Math.min(this.#dueMs, sinceMs + WAIT_MAX_MS) - this.#nowMs();
  }

  #answerNext(): void {
    this.#forgetGone();
    const [first] = this.#waiting;
    if (first === undefined) return;
    const startedMs = this.#cpuMs();
    const answer = Promise.try(first.make);
    const tookMs = this.#cpuMs() - startedMs;
    this.#dueMs = this.#nowMs() + Math.max(PAUSE_MIN_MS, tookMs / LARGEST_SHARE - tookMs);
    for (const { key, resolve } of this.#waiting) if (key === first.key) resolve(answer);
    this.#waiting = this.#waiting.filter(({ key }) => key !== first.key);
  }

  /** Extends the delay for CPU time that a response used after `build` returned. */
  spent(tookMs: number): void {
    this.#dueMs = Math.max(this.#dueMs, this.#nowMs()) + tookMs / LARGEST_SHARE - tookMs;
  }

  #forgetGone(): void {
    this.#waiting = this.#waiting.filter(({ isGone }) => !isGone());
  }
}
