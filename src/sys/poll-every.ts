type Poll = { readonly intervalS: number; readonly callback: () => unknown; isRunning?: boolean };

const PERIOD_MS = 1_000;
/** Periodic callbacks may run this much early if the process is awake anyway, which saves a wake-up. */
const MAX_EARLY_MS = 100;
/** Added to the 1 s polling period. Any other 1 s timer then fires first, and the polls share its wake-up. */
const PERIOD_SLACK_MS = 10;
/** Added to the 1 s polling period after a shared wake-up. It lets the polls keep following gossip's 1,055 ms probe timer. */
const SHARED_WAKE_SLACK_MS = 70;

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
  };
}

/** Runs the `pollEvery()` callbacks now if they are almost due, which saves a wake-up. Call it when JavaScript is running anyway. */
export function pollWhileAwake(): void {
  if (pollTimer !== undefined && performance.now() - polledAtMs >= PERIOD_MS - MAX_EARLY_MS)
    runDuePolls(SHARED_WAKE_SLACK_MS);
}

function schedulePoll(slackMs: number): void {
  clearTimeout(pollTimer);
  polledAtMs = performance.now();
  pollTimer = setTimeout(() => runDuePolls(PERIOD_SLACK_MS), PERIOD_MS + slackMs).unref();
}

function runDuePolls(slackMs: number): void {
  schedulePoll(slackMs);
  tickCount += 1;
  for (const entry of [...polls]) {
    if (!polls.has(entry) || entry.isRunning || tickCount % entry.intervalS !== 0) continue;
    const result = entry.callback();
    if (!(result instanceof Promise)) continue;
    entry.isRunning = true;
    void result.finally(() => (entry.isRunning = false));
  }
}
