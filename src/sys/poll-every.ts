type Poll = { readonly everyS: number; readonly callback: () => void };

const PERIOD_MS = 1_000;
/** A wake-up for another reason does the polls that are due within this time. */
const EARLY_MS = 100;
/**
 * The polls' own timer fires this much later than their period. Another timer with the same period then fires first, and the
 * polls run in its wake-up.
 */
const LATE_MS = 10;
/** Replaces `LATE_MS` after a poll in another timer's wake-up. That timer may have a longer period: routine probes have 1,055 ms. */
const LATER_MS = 70;

/** Shared by the whole process, so that all entries use one timer. */
const polls = new Set<Poll>();
let timer: NodeJS.Timeout | undefined;
let rounds = 0;
let polledAtMs = 0;

/**
 * Calls `callback` about every `everyS` seconds until the returned function is called. Use it where exact times do not matter:
 * on an idle host a wake-up costs more than most of these calls, so they share one timer, and other wake-ups where they can.
 * The timer does not keep the process alive.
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

/** Call it when JavaScript runs anyway: does the polls that are due soon, which saves a wake-up. */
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
