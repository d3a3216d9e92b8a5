import { isDeepStrictEqual } from 'node:util';
import type { Logger } from '../../lib/log/logger.ts';
import { after, exponentialBackoffMs, type Instant, NEVER } from '../../lib/time.ts';
import { topicOf } from '../messages/problems/problem-codes.ts';
import type { Problem } from '../types.ts';

/** The shortest interval between checks for resolved problems. It grows while nothing changes, because a check is expensive. */
export const MIN_CHECK_GAP_MS = 2_000;
export const MAX_CHECK_GAP_MS = 60_000;
/** The most unresolved problems tracked. Beyond that, lbd forgets those that the status omits, and never logs their end. */
const MAX_OPEN_PROBLEMS = 1_000;

type OpenProblem = {
  readonly problem: Problem;
  readonly key: string;
  readonly since: Instant;
  /** Whether to log when the problem is resolved. False for brief problems without a logged warning, as during a failover. */
  readonly shouldLogEnd: boolean;
};

export type ProblemLogOptions = {
  /** Requests a new status document. Its builder must pass the problems to `observe()`. */
  readonly requestStatus: () => void;
  readonly logger: Pick<Logger, 'info'>;
  readonly now: () => Instant;
};

/**
 * Logs when a problem in the status is resolved. It sees every status document that is built. It requests one itself only after a
 * logged warning or while problems remain, so a healthy host does no extra work.
 */
export class ProblemLog {
  readonly #options: ProblemLogOptions;
  #openProblems: OpenProblem[] = [];
  #isOwnCheck = false;
  #quietCheckCount = 0;
  #checkTimer: NodeJS.Timeout | undefined;
  #nextCheckAt = NEVER;
  #isClosed = false;

  constructor(options: ProblemLogOptions) {
    this.#options = options;
  }

  /** Schedules a check for new problems. Call it when lbd logs a warning or an error. */
  onWarning(): void {
    this.#quietCheckCount = 0;
    this.#scheduleCheck();
  }

  /** Takes the problems of a newly built status, and logs those that have ended since the previous one. */
  observe(problems: readonly Problem[]): void {
    if (this.#isClosed) return;
    const now = this.#options.now();
    const current = problems.filter(({ omitted }) => omitted === undefined);
    const unmatched = new Set(this.#openProblems);
    // Several problems can have the same key, so first match those whose arguments are unchanged.
    const unchanged = current.map((problem) => takeMatch(unmatched, keyOf(problem), problem.args));
    const newSubjects = new Set<string>();
    this.#openProblems = current.map((problem, index) => {
      const key = keyOf(problem);
      const previous = unchanged[index] ?? takeMatch(unmatched, key);
      if (previous === undefined) newSubjects.add(subjectOf(problem));
      const { since = now, shouldLogEnd = false } = previous ?? {};
      const hasPersisted = now - since >= MIN_CHECK_GAP_MS;
      return { problem, key, since, shouldLogEnd: shouldLogEnd || this.#isOwnCheck || hasPersisted };
    });
    this.#isOwnCheck = false;
    if (newSubjects.size > 0) this.#quietCheckCount = 0;
    // The problem codes whose lists the status has truncated. A missing problem with such a code may still exist.
    const truncatedCodes = new Set(problems.flatMap(({ code, omitted }) => (omitted ? [code] : [])));
    for (const open of unmatched) {
      const { problem, since, shouldLogEnd } = open;
      // A problem is not resolved if a new one about the same subject replaces it, as when a suspect member is declared dead.
      if (!shouldLogEnd || newSubjects.has(subjectOf(problem))) continue;
      const { code, text } = problem;
      if (!truncatedCodes.has(code))
        this.#options.logger.info({ code, text, forMs: Math.round(now - since) }, 'problem.ended');
      else if (this.#openProblems.length < MAX_OPEN_PROBLEMS) this.#openProblems.push(open);
    }
    if (this.#openProblems.length > 0) this.#scheduleCheck();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#checkTimer);
  }

  #scheduleCheck(): void {
    const delayMs = exponentialBackoffMs(this.#quietCheckCount + 1, MIN_CHECK_GAP_MS, MAX_CHECK_GAP_MS);
    const at = after(this.#options.now(), delayMs);
    if (this.#isClosed || at >= this.#nextCheckAt) return;
    clearTimeout(this.#checkTimer);
    this.#nextCheckAt = at;
    this.#checkTimer = setTimeout(() => {
      this.#nextCheckAt = NEVER;
      this.#quietCheckCount += 1;
      this.#isOwnCheck = true;
      this.#options.requestStatus();
    }, delayMs).unref();
  }
}

/** Removes and returns the first problem with this key and, if given, these arguments. */
function takeMatch(problems: Set<OpenProblem>, key: string, args?: Problem['args']): OpenProblem | undefined {
  const match = problems
    .values()
    .find((open) => open.key === key && (args === undefined || isDeepStrictEqual(open.problem.args, args)));
  if (match !== undefined) problems.delete(match);
  return match;
}

/** Identifies a problem from one status to the next. Omits the other arguments, whose durations, counts and errors keep changing. */
function keyOf({ code, subjects = {} }: Problem): string {
  return `${code} ${Object.values(subjects).join(' ')}`;
}

/** A key for what the problem is about: its topic, and the first VIP, Service or host that it names. Falls back to its code. */
function subjectOf({ code = '', subjects = {} }: Problem): string {
  return `${topicOf(code)} ${Object.values(subjects)[0] ?? code}`;
}
