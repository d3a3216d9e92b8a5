type Poll = { readonly everyS: number; readonly callback: () => void };

const PERIOD_MS = 1_000;
/** When the process wakes for another reason, it also runs the polls that are due within this time. */
const EARLY_MS = 100;
/** Added to the poll timer's period, so that another timer with the same period fires first and the polls share its wake-up. */
const LATE_MS = 10;
/** Replaces `SLACK_MS` after the polls have shared another timer's wake-up. Its period may be longer: routine probes use 1,055 ms. */
const LATER_MS = 70;

/** Global to the process, so that all polls share one timer. */
const polls = new Set<Poll>();
let timer: NodeJS.Timeout | undefined;
let rounds = 0;
let polledAtMs = 0;

/**
 * Calls `callback` about every `intervalS` seconds, until the returned function is called. On an idle host a wake-up costs more than
 * most callbacks, so all polls share one imprecise timer, which does not keep the process alive.
 */
export function pollEvery(everyS: number, callback: () => void): () => void {
  const entry = { everyS, callback };
  polls.add(entry);
  if (timer === undefined) wait(LATE_MS);
  return () => {
    polls.delete(entry);
    if (polls.size > 0) return;
    clearTimeout(timer);
    timer = undefined;
  };
}

/** Runs the polls that are almost due, which saves a wake-up. Call it when JavaScript is running anyway. */
export function pollWhileAwake(): void {
  if (timer !== undefined && performance.now() - polledAtMs >= PERIOD_MS - EARLY_MS) poll(LATER_MS);
}

function wait(lateMs: number): void {
  clearTimeout(timer);
  polledAtMs = performance.now();
  timer = setTimeout(() => poll(LATE_MS), PERIOD_MS + lateMs).unref();
}

function poll(lateMs: number): void {
  wait(lateMs);
  rounds += 1;
  for (const entry of [...polls]) if (polls.has(entry) && rounds % entry.everyS === 0) entry.callback();
}
