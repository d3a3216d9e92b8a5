/** How long one turn of the event loop works before others have theirs. */
const TURN_MS = 10;
/** A turn in which timers and sockets took this much processor time is full. */
const FULL_TURN_MS = 15;

/** Work that waits for a turn of its own, the next first. */
const waiting: (() => void)[] = [];
/** The processor time of the thread when the next work began to wait. Undefined when it has let a turn pass already. */
let waitsFromMs: number | undefined;

/**
 * Calls `work` in a turn of the event loop that has no other long work, soon: several pieces in one turn would delay heartbeats by
 * their sum.
 */
export function inOwnTurn(work: () => void): void {
  if (waiting.push(work) > 1) return;
  waitsFromMs = threadMs();
  setImmediate(takeNext);
}

function takeNext(): void {
  // Let one full turn pass, but no more: the work must not starve.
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

/** Resolves in a turn of the event loop that has no other long work. */
export function ownTurn(): Promise<void> {
  return new Promise((resolve) => inOwnTurn(resolve));
}

/**
 * Does all steps of `work`, soon, in as many turns of the event loop as they take, so that heartbeats and renewals are never late.
 * `onTurn` is told how long each turn took. Resolves with what `work` returns, and rejects with what it throws.
 */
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
