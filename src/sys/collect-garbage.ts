import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { loadNative } from './native.ts';

/** The function that `--expose-gc` adds (v8/src/extensions/gc-extension.cc). */
type Collect = (options: { readonly type: 'major' }) => void;

/** V8's default: it drops the bytecode of a function that has not run during so many collections. */
const BYTECODE_AGE = 6;
/** Above this size, heartbeats would be late: the pause is about 0.7 ms per MB. V8 collects larger heaps in steps. */
const HEAP_LIMIT_BYTES = 50e6;

/**
 * Collects all garbage now. JavaScript stops for 20 ms with a heap of 30 MB, and for twice as long on a busy host. V8
 * returns the free pages to the system some seconds later; without this call it would keep them for future use.
 *
 * It also drops the bytecode of functions that have hardly run, about 7 MB. The executable loads all bytecode to start sooner.
 */
export function collectGarbage(): void {
  if (process.memoryUsage().heapUsed > HEAP_LIMIT_BYTES) return;
  setFlagsFromString('--expose-gc');
  // `gc()` exists only in contexts made after the flag was set, so make a new one.
  const collect = runInNewContext('gc') as Collect;
  setFlagsFromString('--bytecode-old-age=0');
  collect({ type: 'major' });
  setFlagsFromString(`--bytecode-old-age=${BYTECODE_AGE}`);
}

/** After this much processor time between two looks, there is garbage worth a collection. */
const BURST_MS = 500;

/**
 * Returns whether a burst of work is over, such as that of a thousand new Services, once for each. Call it every few seconds with
 * the processor time that this thread has used.
 */
export function burstWatch(cpuMs: number): (cpuMs: number) => boolean {
  let [before, isBurst] = [cpuMs, false];
  return (now) => {
    const wasBurst = isBurst;
    isBurst = now - before > BURST_MS;
    before = now;
    return wasBurst && !isBurst;
  };
}

/**
 * Gives memory back to the system: what malloc() keeps for future use, with 1,000 Services some 15 MB, and the pages of the program that
 * only its start needed, some 40 MB. It takes 3 to 11 ms. Call it a second after `collectGarbage()`, which frees more of it, so that the
 * two pauses do not add up.
 */
export function returnFreeMemory(): void {
  loadNative().trimMemory();
}
