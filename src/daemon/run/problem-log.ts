import { isDeepStrictEqual } from 'node:util';
import type { LogSubjects } from '../../lib/log/log-subjects.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { after, type Instant } from '../../lib/time.ts';
import { withOmitted } from '../messages/problems/problem.ts';
import { kindOf, topicOf } from '../messages/problems/problem-codes.ts';
import { withoutSymptoms } from '../messages/problems/root-causes.ts';
import type { Problem } from '../types.ts';

/** The most problems that are kept open while a truncated list may hide them. Beyond that, lbd forgets them, and never logs their end. */
const MAX_HIDDEN_PROBLEMS = 1_000;

/** When a cause has ended, the problems that it hid need a moment to clear, as failed requests do until their retry. */
const AFTER_CAUSE_MS = 3_000;

/** Which check finds a problem: the cheap one of this host, or only the status of all VIPs. Only that check can end it. */
export type Finder = 'host' | 'status';

type OpenProblem = {
  readonly problem: Problem;
  readonly finder: Finder;
  readonly since: Instant;
  /** False until the problem has lasted for its `logsAfterS`. */
  readonly isLogged: boolean;
};

export type ProblemLogOptions = {
  readonly logger: Pick<Logger, 'info' | 'warn' | 'error'> & {
    /** How long this host was paused lately, if it was. */
    pausedMs(): number | undefined;
  };
  readonly now: () => Instant;
};

/** Compares each list of problems with the previous one, and logs those that have begun, changed or ended. */
export class ProblemLog {
  readonly #options: ProblemLogOptions;
  #open: readonly OpenProblem[] = [];
  /** By code, the time before which no new problem is logged. */
  readonly #hiddenUntil = new Map<string | undefined, Instant>();

  constructor(options: ProblemLogOptions) {
    this.#options = options;
  }

  has(finder: Finder): boolean {
    return this.#open.some((open) => open.finder === finder);
  }

  /** Whether a problem is not logged yet, so that the finder has to look again soon. */
  awaits(finder: Finder): boolean {
    return this.#open.some((open) => open.finder === finder && !open.isLogged);
  }

  /** Takes all that the finder sees now, except for the problems with the keys in `skipped`. Returns the keys of the others. */
  observe(finder: Finder, listed: readonly Problem[], skipped?: ReadonlySet<string>): ReadonlySet<string> {
    const now = this.#options.now();
    const all = withOmitted(listed);
    const problems = all.filter((each) => !skipped?.has(keyOf(each)));
    const unmatched = Map.groupBy(this.#open, ({ problem }) => keyOf(problem));
    // Several problems can have the same key, so first match those whose arguments are unchanged.
    const matches = problems
      .map((problem) => takeMatch(unmatched, problem, problem.args))
      .map((match, index) => match ?? takeMatch(unmatched, problems[index]));
    const fresh = problems.filter((_, index) => matches[index] === undefined);
    const { kept, successors } = this.#endMissing(finder, [...unmatched.values()].flat(), all, fresh);
    const causes = new Set(withoutSymptoms(all));
    const current = problems.map((problem, index): OpenProblem => {
      const previous = matches[index];
      const { since = now, isLogged: wasLogged = false } = previous ?? {};
      const isDue =
        (now - since >= delayMsOf(problem) && now >= (this.#hiddenUntil.get(problem.code) ?? 0)) ||
        successors.has(problem);
      const isCause = causes.has(problem);
      if (!wasLogged && isDue) this.#write('problem.began', problem, isCause);
      else if (wasLogged && reasonOf(problem) !== reasonOf(previous?.problem))
        this.#write('problem.changed', problem, isCause);
      const isOfHost = previous?.finder === 'host';
      return { problem, finder: isOfHost ? 'host' : finder, since, isLogged: wasLogged || isDue };
    });
    this.#open = [...current, ...kept];
    return new Set(problems.map(keyOf));
  }

  /** Logs the end of the missing problems. Returns those that stay open, and the new problems that replace a logged one. */
  #endMissing(
    finder: Finder,
    missing: readonly OpenProblem[],
    all: readonly Problem[],
    fresh: readonly Problem[],
  ) {
    const kept = missing.filter((open) => open.finder !== finder);
    const successors = new Set<Problem>();
    const truncatedCodes = new Set(all.flatMap(({ code, omitted }) => (omitted ? [code] : [])));
    for (const open of missing.filter((each) => each.finder === finder && each.isLogged)) {
      const { problem, since } = open;
      if (truncatedCodes.has(problem.code)) {
        if (kept.length < MAX_HIDDEN_PROBLEMS) kept.push(open);
        continue;
      }
      const hidden = new Set<string | undefined>(kindOf(problem.code)?.replaces);
      for (const code of hidden) this.#hiddenUntil.set(code, after(this.#options.now(), AFTER_CAUSE_MS));
      const successor = successorOf(
        problem,
        all,
        fresh.filter(({ code }) => !hidden.has(code)),
      );
      if (successor !== undefined) successors.add(successor);
      const forMs = Math.round(this.#options.now() - since);
      const outcome = successor ? { outcome: 'replaced', replacedBy: successor.code } : {};
      this.#options.logger.info({ ...fieldsOf(problem), ...outcome, forMs }, 'problem.ended', about(problem));
    }
    return { kept, successors };
  }

  /** A symptom of another problem is only `info`, so that one fault gives one warning. */
  #write(event: 'problem.began' | 'problem.changed', problem: Problem, isCause: boolean): void {
    const { logger } = this.#options;
    const { code, severity, remedy } = problem;
    const level = severity === 'error' ? 'error' : 'warn';
    const pausedMs = kindOf(code)?.mayFollowPause ? logger.pausedMs() : undefined;
    const fields = { ...fieldsOf(problem), remedy, ...(pausedMs !== undefined && { pausedMs }) };
    logger[isCause ? level : 'info'](fields, event, about(problem));
  }
}

function delayMsOf({ code, args }: Problem): number {
  return Number(args?.['logsAfterS'] ?? kindOf(code)?.logsAfterS ?? 0) * 1_000;
}

function fieldsOf({ code = '', text, subjects }: Problem) {
  return { code, text, subjects };
}

/** Removes and returns the first open problem with the same key and, if given, these arguments. */
function takeMatch(
  open: ReadonlyMap<string, OpenProblem[]>,
  problem: Problem | undefined,
  args?: Problem['args'],
): OpenProblem | undefined {
  const alike = (problem && open.get(keyOf(problem))) ?? [];
  const index = alike.findIndex((each) => args === undefined || isDeepStrictEqual(each.problem.args, args));
  return index < 0 ? undefined : alike.splice(index, 1)[0];
}

/** Identifies a problem from one check to the next. Omits the other arguments, whose durations, counts and errors keep changing. */
function keyOf({ code, subjects = {}, omitted }: Problem): string {
  return `${code} ${omitted === undefined ? Object.values(subjects).join(' ') : '…'}`;
}

/** The cause that a problem gives, without its numbers and without the remarks after a semicolon. */
function reasonOf(problem: Problem | undefined): string {
  const { variant = '', attempt = '', reason = '' } = problem?.args ?? {};
  return `${variant} ${attempt} ${reason.replaceAll(/\d+|;.*/gs, '')}`;
}

/** The problem that hides this one, or a new one about the same subject, as when a suspected member is declared dead. */
function successorOf(
  ended: Problem,
  all: readonly Problem[],
  fresh: readonly Problem[],
): Problem | undefined {
  return (
    all.find(({ code }) => kindOf(code)?.replaces?.some((replaced) => replaced === ended.code)) ??
    fresh.find((each) => subjectOf(each) === subjectOf(ended))
  );
}

/** A key for what the problem is about: its topic, and the first VIP, Service or host that it names. Falls back to its code. */
function subjectOf({ code = '', subjects = {} }: Problem): string {
  return `${topicOf(code)} ${Object.values(subjects)[0] ?? code}`;
}

/** What `lbctl events` and `journalctl` can filter the line by. The name of an `[[address]]` counts as a Service. */
function about({ code, subjects = {} }: Problem): LogSubjects {
  const { address, host, name, service = topicOf(code) === 'VIPs' ? name : undefined } = subjects;
  return {
    ...(address && { addresses: [address] }),
    ...(service && { services: [service] }),
    ...(host && { members: [host] }),
  };
}
