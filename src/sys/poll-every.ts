type Poll = { readonly intervalS: number; readonly callback: () => unknown; isRunning?: boolean };

const PERIOD_MS = 1_000;
/**
 * Periodic callbacks may run this much early if the process is awake anyway, which saves a wake-up. It is less than
 * `SHARED_WAKE_SLACK_MS`, so that the polls return to gossip's 1 s probe timer after they have shared another wake-up. From 80 ms, they
 * would follow the VIP verifier's 1.5 s timer instead, and share only every third wake-up.
 */
const MAX_EARLY_MS = 50;
/** Added to the 1 s polling period. Any other 1 s timer then fires first, and the polls share its wake-up. */
const PERIOD_SLACK_MS = 10;
/** Added to the 1 s polling period after a shared wake-up. It lets the polls keep following a slightly slower timer, too. */
const SHARED_WAKE_SLACK_MS = 70;
/** How often `pollWhilePending()` calls a callback that waits for nothing. */
export const RECHECK_EVERY_S = 10;

/** All callbacks registered with `pollEvery()`. Global to the process, so that they share one timer. */
const polls = new Set<Poll>();
let pollTimer: NodeJS.Timeout | undefined;
let tickCount = 0;
let polledAtMs = 0;

/**
 * Calls `callback` about every `intervalS` seconds, until the returned function is called. On an idle host a wake-up costs more than
 * most callbacks, so all polls share one imprecise timer, which does not keep the process alive. If `callback` returns a promise, calls
 * are skipped until it settles, so that slow work cannot pile up.
 */
export function pollEvery(intervalS: number, callback: () => unknown): () => void {
  const entry = { intervalS, callback };
  polls.add(entry);
  if (pollTimer === undefined) schedulePoll(PERIOD_SLACK_MS);
  return () => {
    polls.delete(entry);
    if (polls.size > 0) return;
    clearTimeout(pollTimer);
    pollTimer = undefined;
    tickCount = 0;
  };
}

export type PendingPoll = {
  /** Requests a call at the next interval, because something has changed. */
  readonly wake: () => void;
  /** Ends the calls for good. */
  readonly stop: () => void;
};

/**
 * Like `pollEvery()` while `callback` returns true, which means that it is still waiting for something. Otherwise it is called after
 * `wake()`, and every `RECHECK_EVERY_S` in case a change came without one. Wake the poll from the notifier: a burst of changes then
 * costs one call. Without a change, `callback` must be cheap and start no work.
 */
export function pollWhilePending(intervalS: number, callback: () => boolean): PendingPoll {
  let isPending = true;
  const wake = (): void => {
    isPending = true;
  };
  const stop = pollEvery(intervalS, () => {
    const isRecheckDue = tickCount % RECHECK_EVERY_S < intervalS;
    if (!isPending && !isRecheckDue) return;
    // Cleared first, because the callback itself may cause a change that needs another call.
    isPending = false;
    if (callback()) wake();
  });
  return { wake, stop };
}

/**
 * Runs the `pollEvery()` callbacks in this turn of the event loop if they are almost due, which saves a wake-up. Call it from a
 * timer's callback: Node.js still wakes up for its earliest timer if that was cleared anywhere else.
 */
export function pollWhileAwake(): void {
  if (pollTimer === undefined || performance.now() - polledAtMs < PERIOD_MS - MAX_EARLY_MS) return;
  schedulePoll(SHARED_WAKE_SLACK_MS);
  setImmediate(runDuePolls);
}

function schedulePoll(slackMs: number): void {
  clearTimeout(pollTimer);
  polledAtMs = performance.now();
  pollTimer = setTimeout(onTimeout, PERIOD_MS + slackMs).unref();
}

function onTimeout(): void {
  schedulePoll(PERIOD_SLACK_MS);
  runDuePolls();
}

function runDuePolls(): void {
  tickCount += 1;
  for (const entry of [...polls]) {
    if (!polls.has(entry) || entry.isRunning || tickCount % entry.intervalS !== 0) continue;
    const result = entry.callback();
    if (!(result instanceof Promise)) continue;
    entry.isRunning = true;
    void result.finally(() => (entry.isRunning = false));
  }
}
