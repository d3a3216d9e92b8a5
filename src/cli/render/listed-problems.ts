import { REASON_SEPARATOR } from '../../daemon/messages/service-reason.ts';
import type { Problem } from '../../daemon/types.ts';

/** The problems at the top of `lbctl status`, so that the rows below do not print them again. */
export class ListedProblems {
  readonly #problems: readonly Problem[];

  constructor(problems: readonly Problem[]) {
    this.#problems = problems;
  }

  /** Whether a problem quotes the text. */
  has(text: string): boolean {
    return this.#problems.some((each) => each.text.includes(text));
  }

  /**
   * The reason for a row about `rowSubjects`, a Service and its VIP, with a pointer in place of the parts that a problem about them quotes.
   * Status lists only the first problems of a kind, so another Service with the same reason keeps it.
   */
  shorten(reason: string, rowSubjects: readonly string[]): string {
    if (reason === '') return reason;
    const related = this.#problems.filter(({ subjects = {} }) =>
      Object.values(subjects).some((name) => rowSubjects.includes(name)),
    );
    const parts = reason.split(REASON_SEPARATOR).map((part) => {
      const problem = related.find(({ text }) => text.includes(part));
      return problem === undefined ? part : `see ${problem.severity} above`;
    });
    return related.length === 0 ? reason : [...new Set(parts)].join(REASON_SEPARATOR);
  }
}
