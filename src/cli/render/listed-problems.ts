import type { ProblemCode } from '../../daemon/messages/problems/problem-codes.ts';
import { REASON_SEPARATOR } from '../../daemon/messages/service-reason.ts';
import type { Problem } from '../../daemon/types.ts';

/** The problems listed at the top of `lbctl status`. Used to avoid repeating their reasons in the rows below. */
export class ListedProblems {
  readonly #problems: readonly Problem[];

  constructor(problems: readonly Problem[]) {
    this.#problems = problems;
  }

  has(...codes: readonly ProblemCode[]): boolean {
    return this.#problems.some(({ code }) => codes.includes(code as ProblemCode));
  }

  /**
   * Shortens a row's REASON text to "see error above" where a listed problem has the same reason. Only problems about the row's own
   * Service or VIP count, because `lbctl status` lists just the first few problems of each kind.
   */
  shorten(reason: string, rowSubjects: readonly string[]): string {
    if (reason === '') return reason;
    const rowProblems = this.#problems.filter(({ subjects = {} }) =>
      Object.values(subjects).some((name) => rowSubjects.includes(name)),
    );
    const parts = reason.split(REASON_SEPARATOR).map((part) => {
      const problem = rowProblems.find(({ args }) => args?.['reason']?.includes(part));
      if (problem === undefined) return part;
      return `see ${problem.causedBy === undefined ? problem.severity : 'error'} above`;
    });
    return rowProblems.length === 0 ? reason : [...new Set(parts)].join(REASON_SEPARATOR);
  }
}
