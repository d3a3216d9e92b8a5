/** Shortens a list of problems, so that one fault gives one warning. The definitions say which problems make others redundant. */

import type { Problem } from '../../types.ts';
import { kindOf, type ProblemCode } from './problem-codes.ts';

type Coded = Pick<Problem, 'code' | 'subjects' | 'omitted'>;

/** Omits the problems that `cause` replaces. */
export function withoutReplaced(cause: ProblemCode, problems: readonly Problem[]): readonly Problem[] {
  const replaced = new Set<Problem['code']>(kindOf(cause)?.replaces);
  return problems.filter(({ code }) => !replaced.has(code));
}

/** Puts `cause` first, and marks the problems that its definition lists as `effects`. */
export function withCause(cause: Problem, problems: readonly Problem[]): readonly Problem[] {
  const { code: causedBy = '' } = cause;
  const effects = new Set<Problem['code']>(kindOf(causedBy)?.effects);
  const others = problems.filter((each) => each !== cause);
  return [cause, ...others.map((each) => (effects.has(each.code) ? { ...each, causedBy } : each))];
}

/** Omits the symptoms of other problems in the list, such as the failed probes of a host that is dead, and the effects of a lost network. */
export function withoutSymptoms(problems: readonly Problem[]): readonly Problem[] {
  return symptomFilter(problems)(problems).filter(({ causedBy }) => causedBy === undefined);
}

/** Returns a function that omits the symptoms of `causes` from any list. */
export function symptomFilter(causes: readonly Coded[]) {
  const symptoms = new Set(
    causes.flatMap(({ code, subjects: { host } = {} }) =>
      host === undefined ? [] : (kindOf(code)?.symptoms ?? []).map((symptom) => `${symptom} ${host}`),
    ),
  );
  const isSymptom = ({ code, subjects }: Coded) => symptoms.has(`${code} ${subjects?.host}`);
  return <Item extends Coded>(problems: readonly Item[]): readonly Item[] =>
    // The entry that counts the rest of a long list shares the fate of the entry before it.
    problems.filter(
      (each, index) => !isSymptom(each.omitted === undefined ? each : (problems[index - 1] ?? each)),
    );
}
