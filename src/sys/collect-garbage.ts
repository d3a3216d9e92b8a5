import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { loadNative } from './native.ts';

/** The type of the global `gc()` function that V8's `--expose-gc` adds (v8/src/extensions/gc-extension.cc). */
type GcFunction = (options: { readonly type: 'major' }) => void;

/** V8's default `--bytecode-old-age`: it drops the bytecode of functions that have not run for this many garbage collections. */
const BYTECODE_AGE = 6;
/** lbd forces no garbage collection above this heap size: the pause, about 0.7 ms per MB, would delay heartbeats. */
const MAX_HEAP_BYTES = 50e6;

/**
 * Forces a full garbage collection. V8 then returns free pages to the system within seconds, and drops about 7 MB of preloaded,
 * rarely used bytecode. The call blocks for 20 ms with a 30 MB heap, or twice that on a busy host.
 */
export function collectGarbage(): void {
  if (process.memoryUsage().heapUsed > MAX_HEAP_BYTES) return;
  setFlagsFromString('--expose-gc');
  // `gc()` exists only in contexts that are created after the flag was set.
  const collect = runInNewContext('gc') as GcFunction;
  setFlagsFromString('--bytecode-old-age=0');
  collect({ type: 'major' });
  setFlagsFromString(`--bytecode-old-age=${BYTECODE_AGE}`);
}

/** This much CPU time between two checks counts as a burst of work, which leaves enough garbage to justify a collection. */
const BURST_CPU_MS = 500;

/** Returns a function to call every few seconds with the thread's CPU time. It returns true once after each burst of work. */
export function burstEndDetector(cpuMs: number): (cpuMs: number) => boolean {
  let [lastCpuMs, isBurst] = [cpuMs, false];
  return (currentCpuMs) => {
    const wasBurst = isBurst;
    isBurst = currentCpuMs - lastCpuMs > BURST_CPU_MS;
    lastCpuMs = currentCpuMs;
    return wasBurst && !isBurst;
  };
}

/**
 * Releases malloc()'s free memory (about 15 MB with 1,000 Services) and the code pages that only startup needed (about 40 MB). Takes
 * 3 to 11 ms. Call it a second after `collectGarbage()`, so that the two stalls do not add up.
 */
export function returnFreeMemory(): void {
  loadNative().trimMemory();
}
