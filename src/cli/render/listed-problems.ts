import { REASON_SEPARATOR } from '../../daemon/messages/service-reason.ts';
import type { Problem } from '../../daemon/types.ts';

/** The problems listed at the top of `lbctl status`. Used to avoid repeating their text in the rows below. */
export class ListedProblems {
  readonly #problems: readonly Problem[];

  constructor(problems: readonly Problem[]) {
    this.#problems = problems;
  }

  has(text: string): boolean {
    return this.#problems.some((each) => each.text.includes(text));
  }

  /**
   * Shortens a row's REASON text to "see error above" where the problem list already has that text. Only problems about the row's own
   * Service or VIP count, because `lbctl status` lists just the first few problems of each kind.
   */
  shorten(reason: string, rowSubjects: readonly string[]): string {
    if (reason === '') return reason;
    const rowProblems = this.#problems.filter(({ subjects = {} }) =>
      Object.values(subjects).some((name) => rowSubjects.includes(name)),
    );
    const parts = reason.split(REASON_SEPARATOR).map((part) => {
      const problem = rowProblems.find(({ text }) => text.includes(part));
      return problem === undefined ? part : `see ${problem.severity} above`;
    });
    return rowProblems.length === 0 ? reason : [...new Set(parts)].join(REASON_SEPARATOR);
  }
}
