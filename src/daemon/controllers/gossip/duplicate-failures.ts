import type { Report } from '../../../election/effects.ts';
import { after, type Instant } from '../../../lib/time.ts';

/** A second failure report for a member within this time is the same failure, seen in another subnet. */
export const DUPLICATE_FAILURE_MS = 100;

/** Keeps the log to one line when a member fails in several subnets at once. */
export class DuplicateFailures {
  #last: { readonly text: string; readonly at: Instant } | undefined;

  /** Whether the report repeats the last failure. Otherwise, a failure becomes the last one. */
  has(report: Report, at: Instant): boolean {
    if (report.kind !== 'verdict') return false;
    const text = `${report.name} ${report.silence.why}`;
    if (this.#last?.text === text && at < after(this.#last.at, DUPLICATE_FAILURE_MS)) return true;
    this.#last = { text, at };
    return false;
  }
}
