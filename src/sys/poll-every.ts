type Poll = { readonly intervalS: number; readonly callback: () => void };

const PERIOD_MS = 1_000;
/** When the process wakes for another reason, it also runs the polls that are due within this time. */
const MAX_EARLY_MS = 100;
/** Added to the poll timer's period, so that another timer with the same period fires first and the polls share its wake-up. */
const SLACK_MS = 10;
/** Replaces `SLACK_MS` after the polls have shared another timer's wake-up. Its period may be longer: routine probes use 1,055 ms. */
const SHARED_WAKE_SLACK_MS = 70;

/** Global to the process, so that all polls share one timer. */
const polls = new Set<Poll>();
let timer: NodeJS.Timeout | undefined;
let rounds = 0;
let polledAtMs = 0;

/**
 * Calls `callback` about every `intervalS` seconds, until the returned function is called. On an idle host a wake-up costs more than
 * most callbacks, so all polls share one imprecise timer, which does not keep the process alive.
 */
export function pollEvery(intervalS: number, callback: () => void): () => void {
  const entry = { intervalS, callback };
  polls.add(entry);
  if (timer === undefined) schedulePoll(SLACK_MS);
  return () => {
    polls.delete(entry);
    if (polls.size > 0) return;
    clearTimeout(timer);
    timer = undefined;
  };
}

/** Runs the polls that are almost due, which saves a wake-up. Call it when JavaScript is running anyway. */
export function pollWhileAwake(): void {
  if (timer !== undefined && performance.now() - polledAtMs >= PERIOD_MS - MAX_EARLY_MS)
    poll(SHARED_WAKE_SLACK_MS);
}

function schedulePoll(slackMs: number): void {
  clearTimeout(timer);
  polledAtMs = performance.now();
  timer = setTimeout(() => poll(SLACK_MS), PERIOD_MS + slackMs).unref();
}

function poll(slackMs: number): void {
  schedulePoll(slackMs);
  rounds += 1;
  for (const entry of [...polls]) if (polls.has(entry) && rounds % entry.intervalS === 0) entry.callback();
}
