import type { Steps } from '../../lib/steps.ts';
import { threadCpuMs } from '../../sys/clock.ts';
import { ownLoopTurn, runInSlices } from '../../sys/time-slices.ts';
import type { StatusDocument } from '../types.ts';

/** The shortest time that the status is cached. A costly status is cached longer: tens of thousands of VIPs take 0.1 s of CPU. */
export const MIN_CACHE_MS = 1_000;
const MAX_CPU_SHARE = 0.01;
const MAX_CACHE_MS = 5_000;
/** Added to the eviction timer, because timers may fire slightly early. */
const TIMER_SLACK_MS = 50;

/** A status document with its creation time, on the clock of `performance.now()`. */
export type DatedStatus = { readonly document: StatusDocument; readonly atMs: number };

type CachedStatus = DatedStatus & { readonly freshUntilMs: number };

/** Builds and caches one status document for all readers, so that the cost does not grow with their number. */
export class StatusCache {
  readonly #buildStatus: () => Steps<StatusDocument>;
  readonly #nowMs: () => number;
  readonly #cpuMs: () => number;
  #lastBuilt: CachedStatus | undefined;
  #lastServed: CachedStatus | undefined;
  /** The document being built, which callers of `recent()` wait for. */
  #runningBuild: Promise<CachedStatus> | undefined;

  constructor(
    build: () => Steps<StatusDocument>,
    nowMs: () => number = () => performance.now(),
    cpuMs: () => number = threadCpuMs,
  ) {
    this.#buildStatus = build;
    this.#nowMs = nowMs;
    this.#cpuMs = cpuMs;
  }

  /** Builds a fresh status for `lbctl`, ignoring the cache. `ResponseQueue` limits the rate of these calls. */
  *now(): Steps<StatusDocument> {
    return (yield* this.#buildAndCache()).document;
  }

  /** Resolves with a document that may be a few seconds old, for clients that poll: browsers and Prometheus. */
  async recent(): Promise<DatedStatus> {
    const nowMs = this.#nowMs();
    const fresh = [this.#lastServed, this.#lastBuilt].find(
      (cached) => cached !== undefined && nowMs < cached.freshUntilMs,
    );
    this.#lastServed = fresh ?? (await this.#sharedBuild());
    return this.#lastServed;
  }

  #sharedBuild(): Promise<CachedStatus> {
    const build = async () => {
      try {
        const cached = await runInSlices(this.#buildAndCache());
        // Yield to the event loop before resolving. With thousands of VIPs, the caller's own work will block it again.
        await ownLoopTurn();
        return cached;
      } finally {
        this.#runningBuild = undefined;
      }
    };
    this.#runningBuild ??= build();
    return this.#runningBuild;
  }

  *#buildAndCache(): Steps<CachedStatus> {
    const atMs = this.#nowMs();
    const steps = this.#buildStatus();
    let tookMs = 0;
    const timedStep = () => {
      const startedMs = this.#cpuMs();
      const step = steps.next();
      tookMs += this.#cpuMs() - startedMs;
      return step;
    };
    let step = timedStep();
    for (; step.done !== true; step = timedStep()) yield;
    const document = step.value;
    const freshMs = Math.min(MAX_CACHE_MS, Math.max(MIN_CACHE_MS, tookMs / MAX_CPU_SHARE));
    const cached = { document, atMs, freshUntilMs: atMs + freshMs };
    this.#lastBuilt = cached;
    setTimeout(() => this.#evictExpired(), freshMs + TIMER_SLACK_MS).unref();
    return cached;
  }

  /** Frees expired documents, which take tens of megabytes with many VIPs. */
  #evictExpired(): void {
    const nowMs = this.#nowMs();
    if (this.#lastBuilt !== undefined && nowMs >= this.#lastBuilt.freshUntilMs) this.#lastBuilt = undefined;
    if (this.#lastServed !== undefined && nowMs >= this.#lastServed.freshUntilMs)
      this.#lastServed = undefined;
  }
}
