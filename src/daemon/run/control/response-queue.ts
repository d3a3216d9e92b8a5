/**
 * Serializes and rate-limits requests on the control socket. Building a response blocks the event loop, which also renews VIPs and
 * sends heartbeats. So a delay follows each response: a client that polls in a loop gets slow responses, and delays nothing else.
 */

import { threadCpuMs } from '../../../sys/clock.ts';

/** The maximum share of the event loop's time that responses may use. */
const MAX_CPU_SHARE = 0.2;
/** Minimum delay between responses. It accounts for HTTP handling, whose CPU time is not measured. */
export const MIN_DELAY_MS = 5;
/** The longest that rate limiting delays a request on the control socket. lbctl times out after 5 s. */
export const MAX_WAIT_MS = 1_000;

type QueuedRequest = {
  readonly key: unknown;
  readonly build: () => unknown;
  readonly isAborted: () => boolean;
  readonly queuedAtMs: number;
  readonly resolve: (response: unknown) => void;
};

export class ResponseQueue {
  readonly #nowMs: () => number;
  readonly #cpuMs: () => number;
  /** The waiting requests, oldest first. Bounded by the connection limit, because each connection has one request. */
  #requests: readonly QueuedRequest[] = [];
  /** The earliest time at which the rate limit allows the next response. */
  #nextReplyAtMs = 0;
  #responseTimer: NodeJS.Timeout | undefined;

  /** `cpuMs` returns this thread's CPU time. On a busy host, wall time would include other processes. */
  constructor(nowMs: () => number = () => performance.now(), cpuMs: () => number = threadCpuMs) {
    this.#nowMs = nowMs;
    this.#cpuMs = cpuMs;
  }

  /** Queues a request. Waiting requests with the same key share one call of `build`. An aborted request is dropped. */
  add<Body>(key: unknown, build: () => Body, isAborted: () => boolean): Promise<Awaited<Body>> {
    const { promise, resolve } = Promise.withResolvers<unknown>();
    this.#dropAborted();
    this.#requests = [...this.#requests, { key, build, isAborted, queuedAtMs: this.#nowMs(), resolve }];
    this.#armTimer();
    return promise as Promise<Awaited<Body>>;
  }

  #armTimer(): void {
    const [first] = this.#requests;
    if (first === undefined || this.#responseTimer !== undefined) return;
    const onTimer = () => {
      this.#responseTimer = undefined;
      // Check the rate limit again, because `chargeCpu()` may have extended the delay since the timer was set.
      if (this.#delayMs(first) <= 0) this.#serveNext();
      this.#armTimer();
    };
    // Wait at least 1 ms, so that the event loop can do other work. `unref()` lets a stopped lbd exit.
    this.#responseTimer = setTimeout(onTimer, Math.max(1, this.#delayMs(first))).unref();
  }

  #delayMs({ queuedAtMs }: QueuedRequest): number {
    return Math.min(this.#nextReplyAtMs, queuedAtMs + MAX_WAIT_MS) - this.#nowMs();
  }

  #serveNext(): void {
    this.#dropAborted();
    const [first] = this.#requests;
    if (first === undefined) return;
    const startedMs = this.#cpuMs();
    const response = Promise.try(first.build);
    const tookMs = this.#cpuMs() - startedMs;
    this.#nextReplyAtMs = this.#nowMs() + Math.max(MIN_DELAY_MS, tookMs / MAX_CPU_SHARE - tookMs);
    for (const { key, resolve } of this.#requests) if (key === first.key) resolve(response);
    this.#requests = this.#requests.filter(({ key }) => key !== first.key);
  }

  /** Delays the next response further, to account for CPU time that a response used after its `build` had returned. */
  chargeCpu(tookMs: number): void {
    this.#nextReplyAtMs = Math.max(this.#nextReplyAtMs, this.#nowMs()) + tookMs / MAX_CPU_SHARE - tookMs;
  }

  #dropAborted(): void {
    this.#requests = this.#requests.filter(({ isAborted }) => !isAborted());
  }
}
