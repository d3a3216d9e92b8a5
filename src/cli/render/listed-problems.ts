import { REASON_SEPARATOR } from '../../daemon/messages/service-reason.ts';
import type { Problem } from '../../daemon/types.ts';

/** The problems listed at the top of `lbctl status`. Used to avoid repeating their text in the rows below. */
export class ListedProblems {
  readonly #problems: readonly Problem[];

  constructor(problems: readonly Problem[]) {
    this.#problems = problems;
  }

  /** Whether any listed problem contains `text`. */
  has(text: string): boolean {
    return this.#problems.some((each) => each.text.includes(text));
  }

  /**
   * Replaces each part of a row's REASON text with "see error above" if a listed problem about the same Service or VIP contains it.
   * Problems about other Services are ignored, because `lbctl status` lists only the first few problems of each kind.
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
