import { after, type Instant, instant } from '../../../lib/time.ts';

/** Builds are at least this many times their CPU time apart, within the limits below. */
const GAP_PER_CPU_MS = 50;
export const MIN_GAP_MS = 1_000;
export const MAX_GAP_MS = 5_000;
/** While nothing happens, the gap doubles this often: to a minute in a small cluster, and to five with 10,000 Services. */
export const MAX_DOUBLINGS = 6;

/**
 * Decides when to build the status document again, which takes 0.1 s of CPU time with 10,000 Services. An event leads to a build after
 * the shortest gap. Further builds follow at growing gaps, because some problems begin or end without an event.
 */
export class RebuildSchedule {
  #builtAt: Instant | undefined;
  #gapMs = MIN_GAP_MS;
  #doublings = 0;
  #hasEvent = false;

  /** Notes an event that may have changed the result. */
  noteEvent(): void {
    this.#hasEvent = true;
  }

  /** Returns whether a build is due. If so, the caller starts one, and calls `finished()` afterwards. */
  takeDue(now: Instant): boolean {
    const gapMs = this.#gapMs * (this.#hasEvent ? 1 : 2 ** this.#doublings);
    if (now < (this.#builtAt === undefined ? instant(0) : after(this.#builtAt, gapMs))) return false;
    this.#builtAt = now;
    this.#hasEvent = false;
    return true;
  }

  finished(cpuMs: number, hasChanged: boolean): void {
    this.#gapMs = Math.min(MAX_GAP_MS, Math.max(MIN_GAP_MS, cpuMs * GAP_PER_CPU_MS));
    this.#doublings = hasChanged ? 1 : Math.min(MAX_DOUBLINGS, this.#doublings + 1);
  }
}
