/** Counts the causes of problems for the one-line summaries. One broken host can fail the probes of a hundred Services. */

import type { Problem } from '../../types.ts';
import { isInHeadline } from './headline.ts';
import { kindOf } from './problem-codes.ts';

export type CauseCounts = { readonly errors: number; readonly warnings: number };

/** A problem with a key that is equal for all problems with the same cause. */
export type Caused = Problem & { readonly cause: string };

/** The VIP, Service or pool that distinguishes a problem from others of its group. */
export function groupedNamesOf({ code, args = {} }: Problem): readonly string[] {
  return (kindOf(code)?.groupBy ?? []).flatMap((name) => args[name] ?? []);
}

/** Returns a key that is equal for problems that differ only in their `groupBy` arguments. It may contain secrets. */
export function groupKeyOf(problem: Problem): string {
  const { code, text, args } = problem;
  const details = args === undefined ? text : Object.values(args).join('');
  // Mask the names in all arguments, because a reason may repeat them.
  return `${code} ${groupedNamesOf(problem).reduce((all, name) => all.replaceAll(name, ''), details)}`;
}

/** All signs that a host fails its clients count as one cause. */
export function brokenHostCause(host: string): string {
  return `broken ${host}`;
}

/** Gives a problem that `author` reports its cause. Equal problems of two hosts are two causes, unless they blame the same host. */
export function withCauseKey(problem: Problem, author: string, groupKey = groupKeyOf(problem)): Caused {
  const cause = isInHeadline(problem)
    ? brokenHostCause(problem.subjects?.host ?? author)
    : `${author} ${groupKey}`;
  return { ...problem, cause };
}

/** Counts the causes in the status of one host. */
export function causesOnHost(problems: readonly Problem[], host: string): CauseCounts {
  return countCauses(problems.map((problem) => withCauseKey(problem, host)));
}

/** Counts each cause once, with its worst severity. A problem without a `cause` is its own. */
export function countCauses(problems: readonly (Problem | Caused)[]): CauseCounts {
  const causeOf = (problem?: Problem | Caused) => (problem && 'cause' in problem ? problem.cause : problem);
  const counts = { errors: 0, warnings: 0 };
  const listed = problems.filter(({ omitted }) => omitted === undefined);
  for (const alike of Map.groupBy(listed, causeOf).values())
    counts[alike.some(({ severity }) => severity === 'error') ? 'errors' : 'warnings'] += 1;
  for (const [index, { severity, omitted }] of problems.entries()) {
    // Assume that the rest of a truncated list goes on as the list ends: with one cause for all, or with one for each.
    if (omitted === undefined || causeOf(problems[index - 1]) === causeOf(problems[index - 2])) continue;
    counts[severity === 'error' ? 'errors' : 'warnings'] += omitted;
  }
  return counts;
}
