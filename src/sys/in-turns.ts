/** Schedules long computations in separate event loop turns, so that they do not delay heartbeats. */

/** How long a computation runs before it yields to the event loop. */
const TURN_MS = 10;
/** An event loop turn counts as busy if timers and sockets used this much CPU time. */
const FULL_TURN_MS = 15;

/** Jobs that wait for their own event loop turn, in FIFO order. */
const waiting: (() => void)[] = [];
/** The thread's CPU time when the next job began to wait; undefined once the job has skipped a busy turn. */
let waitsFromMs: number | undefined;

/** Calls `work` soon, in an event loop turn without other long jobs. Several jobs in one turn would add up and delay heartbeats. */
export function inOwnTurn(work: () => void): void {
  if (waiting.push(work) > 1) return;
  waitsFromMs = threadMs();
  setImmediate(takeNext);
}

function takeNext(): void {
  // Skip at most one busy turn, so that the job does not starve.
  if (waitsFromMs !== undefined && threadMs() - waitsFromMs > FULL_TURN_MS) {
    waitsFromMs = undefined;
    setImmediate(takeNext);
    return;
  }
  const work = waiting.shift();
  if (waiting.length > 0) setImmediate(takeNext);
  work?.();
  if (waiting.length > 0) waitsFromMs = threadMs();
}

function threadMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

/** Resolves in an event loop turn that has no other long job. */
export function ownTurn(): Promise<void> {
  return new Promise((resolve) => inOwnTurn(resolve));
}

/** Runs the steps of `work` in time slices and resolves with its result. `onSlice` receives the duration of each slice. */
export function inTurns<Result>(
  work: Iterator<unknown, Result>,
  onTurn?: (tookMs: number) => void,
): Promise<Result> {
  const { promise, resolve, reject } = Promise.withResolvers<Result>();
  const takeTurn = () => {
    const startedMs = performance.now();
    try {
      let step = work.next();
      while (step.done !== true && performance.now() < startedMs + TURN_MS) step = work.next();
      if (step.done === true) resolve(step.value);
      else inOwnTurn(takeTurn);
    } catch (error) {
      reject(error);
    }
    onTurn?.(performance.now() - startedMs);
  };
  inOwnTurn(takeTurn);
  return promise;
}
