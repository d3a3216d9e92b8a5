/** Schedules long computations in separate event loop turns, so that they do not delay heartbeats. */

import { threadCpuMs } from './clock.ts';

/** How long a computation runs before it yields to the event loop. */
const SLICE_MS = 10;
/** If timers and sockets used more CPU time than this in an event loop turn, the next queued job waits for the following turn. */
const BUSY_TURN_CPU_MS = 15;

/** Jobs that wait for their own event loop turn, in FIFO order. */
const queuedJobs: (() => void)[] = [];
/** The thread's CPU time when the next job started waiting. It is cleared when that job is postponed, so this happens only once. */
let waitStartCpuMs: number | undefined;

/** Calls `work` soon, in an event loop turn without other long jobs. Several jobs in one turn would add up and delay heartbeats. */
export function inOwnLoopTurn(work: () => void): void {
  if (queuedJobs.push(work) > 1) return;
  waitStartCpuMs = threadCpuMs();
  setImmediate(runNextJob);
}

function runNextJob(): void {
  // If this event loop turn was already busy, postpone the job to the next, but only once so that it cannot starve.
  if (waitStartCpuMs !== undefined && threadCpuMs() - waitStartCpuMs > BUSY_TURN_CPU_MS) {
    waitStartCpuMs = undefined;
    setImmediate(runNextJob);
    return;
  }
  const work = queuedJobs.shift();
  if (queuedJobs.length > 0) setImmediate(runNextJob);
  work?.();
  if (queuedJobs.length > 0) waitStartCpuMs = threadCpuMs();
}

/** Resolves in an event loop turn that has no other long job. */
export function ownLoopTurn(): Promise<void> {
  return new Promise((resolve) => inOwnLoopTurn(resolve));
}

/** Runs the steps of `work` in time slices and resolves with its result. `onSlice` receives the duration of each slice. */
export function runInSlices<Result>(
  work: Iterator<unknown, Result>,
  onSlice?: (tookMs: number) => void,
): Promise<Result> {
  const { promise, resolve, reject } = Promise.withResolvers<Result>();
  const runSlice = () => {
    const startedMs = performance.now();
    try {
      let step = work.next();
      while (step.done !== true && performance.now() < startedMs + SLICE_MS) step = work.next();
      if (step.done === true) resolve(step.value);
      else inOwnLoopTurn(runSlice);
    } catch (error) {
      reject(error);
    }
    onSlice?.(performance.now() - startedMs);
  };
  inOwnLoopTurn(runSlice);
  return promise;
}
