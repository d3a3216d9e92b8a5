import type { Logger } from '../../lib/log/logger.ts';
import { after, doublingPauseMs, type Instant, NEVER } from '../../lib/time.ts';
import type { Problem } from '../types.ts';
import { isOverflow } from '../words/problem.ts';

/** A status document is expensive with thousands of VIPs, so the checks slow down while the problems stay the same. */
export const CHECK_FIRST_MS = 2_000;
export const CHECK_LAST_MS = 60_000;

export type ProblemLogOptions = {
  /** Makes a status document. Its problems come back through `seen()`. */
  readonly check: () => void;
  readonly logger: Pick<Logger, 'info'>;
  readonly now: () => Instant;
};

/**
 * Logs when a problem of the status has ended, whatever its kind. It learns of problems from each status document that anybody asks for,
 * and asks for one itself after a warning in the log and while there are problems. So a healthy host does no work for it.
 */
export class ProblemLog {
  readonly #options: ProblemLogOptions;
  /** Bounded by the problems of a status. */
  #open = new Map<string, { readonly problem: Problem; readonly since: Instant }>();
  #unchangedChecks = 0;
  #timer: NodeJS.Timeout | undefined;
  #timerAt = NEVER;
  #isClosed = false;

  constructor(options: ProblemLogOptions) {
    this.#options = options;
  }

  /** lbd logged a warning or an error. */
  warned(): void {
    this.#unchangedChecks = 0;
    this.#schedule();
  }

  /** Takes all problems that status has now. */
  seen(problems: readonly Problem[]): void {
    if (this.#isClosed) return;
    const now = this.#options.now();
    const before = this.#open;
    this.#open = new Map();
    for (const problem of problems.filter((each) => !isOverflow(each))) {
      const key = keyOf(problem);
      if (!before.has(key)) this.#unchangedChecks = 0;
      this.#open.set(key, { problem, since: before.get(key)?.since ?? now });
    }
    // Status lists only the first problems of a kind. One that is missing may be among the others.
    const cut = new Set(problems.filter(isOverflow).map(({ code }) => code));
    const stillCut = new Map<Problem['code'], number>();
    for (const [key, known] of before) {
      if (this.#open.has(key)) continue;
      const { code, text } = known.problem;
      const kept = stillCut.get(code) ?? 0;
      if (!cut.has(code))
        this.#options.logger.info({ code, text, forMs: Math.round(now - known.since) }, 'problem.ended');
      else if (kept < UNLISTED_MAX) {
        stillCut.set(code, kept + 1);
        this.#open.set(key, known);
      }
    }
    if (this.#open.size > 0) this.#schedule();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }

  #schedule(): void {
    const pauseMs = doublingPauseMs(this.#unchangedChecks + 1, CHECK_FIRST_MS, CHECK_LAST_MS);
    const at = after(this.#options.now(), pauseMs);
    if (this.#isClosed || at >= this.#timerAt) return;
    clearTimeout(this.#timer);
    this.#timerAt = at;
    this.#timer = setTimeout(() => {
      this.#timerAt = NEVER;
      this.#unchangedChecks += 1;
      this.#options.check();
    }, pauseMs).unref();
  }
}

/** Problems of one kind that are remembered although status no longer lists them. Overflow: their end is not logged. */
const UNLISTED_MAX = 100;

/**
 * The text of a problem changes while it lasts: it has durations, counts and the latest error. What it is about is in its remedy, or else
 * is the name or address with which the text begins.
 */
function keyOf({ code, remedy, text }: Problem): string {
  return `${code} ${remedy} ${text.split(' ', 1)[0]}`;
}
