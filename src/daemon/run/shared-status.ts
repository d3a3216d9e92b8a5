import type { Steps } from '../../lib/steps.ts';
import { threadCpuMs } from '../../sys/clock.ts';
import { inTurns, ownTurn } from '../../sys/in-turns.ts';
import type { StatusDocument } from '../types.ts';

/** Minimum cache time of `recent()`. It grows with the cost of a document, which is 0.1 s with tens of thousands of VIPs. */
export const FRESH_MS = 1_000;
const LARGEST_SHARE = 0.01;
const OLDEST_MS = 5_000;
/** Added to the eviction timer, because timers may fire slightly early. */
const LATER_MS = 50;

/** A status document with its creation time, on the clock of `performance.now()`. */
export type DatedStatus = { readonly document: StatusDocument; readonly atMs: number };

type Made = DatedStatus & { readonly freshUntilMs: number };

/** Builds and caches one status document for all readers, so that the cost does not grow with their number. */
export class SharedStatus {
  readonly #make: () => Steps<StatusDocument>;
  readonly #nowMs: () => number;
  readonly #cpuMs: () => number;
  #last: Made | undefined;
  #recent: Made | undefined;
  /** The document being built, which callers of `recent()` wait for. */
  #coming: Promise<Made> | undefined;

  /** `cpuMs` returns this thread's CPU time. */
  constructor(
    make: () => Steps<StatusDocument>,
    nowMs: () => number = () => performance.now(),
    cpuMs: () => number = threadCpuMs,
  ) {
    this.#make = make;
    this.#nowMs = nowMs;
    this.#cpuMs = cpuMs;
  }

  /** Builds a fresh document, for `lbctl`. `ResponseQueue` limits the rate. */
  *now(): Steps<StatusDocument> {
    return (yield* this.#makeNow()).document;
  }

  /** Resolves with a document that may be a few seconds old, for clients that poll: browsers and Prometheus. */
  async recent(): Promise<DatedStatus> {
    const nowMs = this.#nowMs();
    const fresh = [this.#recent, this.#last].find((made) => made !== undefined && nowMs < made.freshUntilMs);
    this.#recent = fresh ?? (await this.#next());
    return this.#recent;
  }

  #next(): Promise<Made> {
    const make = async () => {
      try {
        const made = await inTurns(this.#makeNow());
        // Yield first, because the callers also take long to process thousands of VIPs.
        await ownTurn();
        return made;
      } finally {
        this.#coming = undefined;
      }
    };
    this.#coming ??= make();
    return this.#coming;
  }

  *#makeNow(): Steps<Made> {
    const atMs = this.#nowMs();
    const steps = this.#make();
    let tookMs = 0;
    const next = () => {
      const startedMs = this.#cpuMs();
      const step = steps.next();
      tookMs += this.#cpuMs() - startedMs;
      return step;
    };
    let step = next();
    for (; step.done !== true; step = next()) yield;
    const document = step.value;
    const freshMs = Math.min(OLDEST_MS, Math.max(FRESH_MS, tookMs / LARGEST_SHARE));
    const made = { document, atMs, freshUntilMs: atMs + freshMs };
    this.#last = made;
    setTimeout(() => this.#forgetOld(), freshMs + LATER_MS).unref();
    return made;
  }

  /** Frees expired documents, which take tens of megabytes with many VIPs. */
  #forgetOld(): void {
    const nowMs = this.#nowMs();
    if (this.#last !== undefined && nowMs >= this.#last.freshUntilMs) this.#last = undefined;
    if (this.#recent !== undefined && nowMs >= this.#recent.freshUntilMs) this.#recent = undefined;
  }
}
