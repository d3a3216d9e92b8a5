/** Shortens a list of problems for people, so that one fault gives one warning. JSON and metrics keep the whole list. */

import type { Problem } from '../types.ts';
import type { ProblemCode } from './problem-codes.ts';

/** The problems that say that another host is down. */
const DOWN_CODES: ReadonlySet<Problem['code']> = new Set<ProblemCode>([
  'member-dead',
  'member-suspected',
  'member-silent',
]);
/** The problems that a host causes merely by being down, once for each of its addresses and each host that probes it. */
const SYMPTOM_CODES: ReadonlySet<Problem['code']> = new Set<ProblemCode>(['host-unreachable']);

type Coded = Pick<Problem, 'code' | 'subjects' | 'remedy'>;

/** Omits the symptoms of each host that the list reports as down. A host that is alive but does not answer keeps its problems. */
export function withoutSymptoms(problems: readonly Problem[]): readonly Problem[] {
  return symptomFilter(problems)(problems);
}

/** Returns a function that omits from any list the symptoms of the hosts that `reported` names as down. */
export function symptomFilter(reported: readonly Coded[]) {
  const downHosts = new Set(
    reported.flatMap(({ code, subjects }) => (DOWN_CODES.has(code) ? (subjects?.host ?? []) : [])),
  );
  const isSymptom = ({ code, subjects }: Coded) =>
    SYMPTOM_CODES.has(code) && downHosts.has(subjects?.host ?? '');
  return <Item extends Coded>(problems: readonly Item[]): readonly Item[] =>
    // An entry without a remedy counts the rest of a long list, so it shares the fate of the entry before it.
    problems.filter(
      (each, index) => !isSymptom(each.remedy === undefined ? (problems[index - 1] ?? each) : each),
    );
}
