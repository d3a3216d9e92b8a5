import type { Logger } from '../../lib/log/logger.ts';
import { after, doublingPauseMs, type Instant, NEVER } from '../../lib/time.ts';
import { isOverflow } from '../messages/problem.ts';
import { PROBLEM_KINDS } from '../messages/problem-codes.ts';
import type { Problem } from '../types.ts';

/** A status document is expensive with thousands of VIPs, so the checks back off while the problems stay the same. */
export const CHECK_FIRST_MS = 2_000;
export const CHECK_LAST_MS = 60_000;
/** Limit on tracked problems. Beyond it, a problem that the status truncates away is forgotten, and its end is not logged. */
const OPEN_MAX = 1_000;

type OpenProblem = {
  readonly problem: Problem;
  readonly since: Instant;
  /**
   * True if the problem persisted or followed a warning. Others are transients of a start or failover that a reader happened to see,
   * and are not logged.
   */
  readonly isNotable: boolean;
};

export type ProblemLogOptions = {
  /** Builds a status document, whose problems come back through `observe()`. */
  readonly check: () => void;
  readonly logger: Pick<Logger, 'info'>;
  readonly now: () => Instant;
};

/**
 * Logs when a problem in the status ends. It sees every status document that is built, and requests one itself only after a logged
 * warning or while problems are open. A healthy host therefore does no extra work.
 */
export class ProblemLog {
  readonly #options: ProblemLogOptions;
  #open = new Map<string, OpenProblem>();
  #isChecking = false;
  #unchangedChecks = 0;
  #timer: NodeJS.Timeout | undefined;
  #timerAt = NEVER;
  #isClosed = false;

  constructor(options: ProblemLogOptions) {
    this.#options = options;
  }

  /** Call it when lbd logs a warning or an error. */
  warned(): void {
    this.#unchangedChecks = 0;
    this.#schedule();
  }

  /** Compares the current problems of the status with the previous ones. */
  seen(problems: readonly Problem[]): void {
    if (this.#isClosed) return;
    const now = this.#options.now();
    const before = this.#open;
    const begun = new Set<string>();
    this.#open = new Map();
    for (const problem of problems.filter((each) => !isOverflow(each))) {
      const key = keyOf(problem);
      const { since = now, isNotable = false } = before.get(key) ?? {};
      if (!before.has(key)) begun.add(subjectOf(problem));
      this.#open.set(key, {
        problem,
        since,
        isNotable: isNotable || this.#isChecking || now - since >= CHECK_FIRST_MS,
      });
    }
    this.#isChecking = false;
    if (begun.size > 0) this.#unchangedChecks = 0;
    // The status lists only the first problems of each code, so a missing problem may just be truncated.
    const cut = new Set(problems.filter(isOverflow).map(({ code }) => code));
    for (const [key, known] of before) {
      const { problem, since, isNotable } = known;
      // A problem has not ended if a new one replaces it, as when a silent member is declared dead.
      if (this.#open.has(key) || !isNotable || begun.has(subjectOf(problem))) continue;
      const { code, text } = problem;
      if (!cut.has(code))
        this.#options.logger.info({ code, text, forMs: Math.round(now - since) }, 'problem.ended');
      else if (this.#open.size < OPEN_MAX) this.#open.set(key, known);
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
      this.#isChecking = true;
      this.#options.check();
    }, pauseMs).unref();
  }
}

/** The key omits the text, which changes while a problem lasts: it has durations, counts and the latest error. */
function keyOf(problem: Problem): string {
  return `${problem.code} ${problem.remedy} ${subjectOf(problem)}`;
}

/** The topic of the problem, and the name or address with which its text begins. */
function subjectOf({ code = '', text }: Problem): string {
  const kinds: Readonly<Record<string, { readonly topic: string }>> = PROBLEM_KINDS;
  return `${kinds[code]?.topic} ${text.split(' ', 1)[0]}`;
}
