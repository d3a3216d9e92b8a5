import { isContainerLimit } from '../../../lib/container-limits.ts';
import type { Problem } from '../../types.ts';
import { PROBLEM_KINDS, type ProblemCode } from './problem-codes.ts';
import type { ArgumentsOf, ProblemKind } from './problem-kind.ts';

export type ProblemArguments<Code> = Code extends ProblemCode
  ? ArgumentsOf<(typeof PROBLEM_KINDS)[Code]> & {
      readonly publicReason?: string | undefined;
      /** Replaces the definition's delay, for a case that is more or less likely to be normal operation. */
      readonly logsAfterS?: number | undefined;
      /** Tells an operator's attempts apart, so that the log has a line for each. */
      readonly attempt?: string | number | undefined;
    }
  : never;
type WithoutReason<Arguments> = Arguments extends { reason: unknown } ? Omit<Arguments, 'reason'> : never;

const PLACEHOLDER = /\{(\w+)\}/g;
const OPTIONAL_PART = /<([^{>]*\{(\w+)\}[^>]*)>/g;

/** Builds a problem from its definition. An empty argument counts as absent. */
export function problem<Code extends ProblemCode>(code: Code, values: ProblemArguments<Code>): Problem {
  return build(code, values);
}

/** Builds the problem if there is a reason for it. */
export function problemIf<Code extends ProblemCode>(
  code: Code,
  reason: string | undefined,
  values: WithoutReason<ProblemArguments<Code>>,
): readonly Problem[] {
  return reason === undefined ? [] : [build(code, { ...values, reason })];
}

function build(code: ProblemCode, values: object): Problem {
  const kind: ProblemKind = PROBLEM_KINDS[code];
  const args: Record<string, string> = {};
  for (const [name, value = ''] of Object.entries(values)) if (value !== '') args[name] = String(value);
  const subjects = (kind.subjects ?? []).filter((name) => name in args).map((name) => [name, args[name]]);
  return {
    severity: kind.severity,
    text: problemText(kind, args),
    code,
    // No command on this host lifts a container's limit.
    ...(!isContainerLimit(args['reason']) && {
      remedy: kind.remedy.replaceAll(PLACEHOLDER, (_, name: string) => shellWord(name, args[name])),
    }),
    ...(subjects.length > 0 && { subjects: Object.fromEntries(subjects) }),
    args,
  };
}

export function problemText({ text }: ProblemKind, args: NonNullable<Problem['args']>): string {
  const template = typeof text === 'string' ? text : (text[args['variant'] ?? ''] ?? '');
  return template
    .replaceAll(OPTIONAL_PART, (_, part: string, name: string) => (name in args ? part : ''))
    .replaceAll(PLACEHOLDER, (_, name: string) => args[name] ?? '');
}

/** Quotes a value for a suggested shell command. A value like `-x` becomes a placeholder: another machine may have supplied it. */
function shellWord(name: string, value = ''): string {
  if (value === '' || value.startsWith('-')) return name.toUpperCase();
  return /^[\w./:@%+-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;
}

export const MAX_LISTED = 10;
/** How many more problems of a truncated list the log and the metrics tell apart. */
const MAX_OMITTED_NAMED = 90;

/** For an entry that counts the rest of a list, the first problems of that rest. */
const omittedBy = new WeakMap<Problem, () => readonly Problem[]>();

/** Builds a problem for each of the first `MAX_LISTED` items, and one that counts the rest. There may be tens of thousands. */
export function problemList<Item>(
  items: readonly Item[],
  problemOf: (item: Item) => Problem,
): readonly Problem[] {
  const shown = truncated(items, problemOf, MAX_LISTED);
  const counter = shown[MAX_LISTED];
  if (counter !== undefined)
    omittedBy.set(counter, () => truncated(items.slice(MAX_LISTED), problemOf, MAX_OMITTED_NAMED));
  return shown;
}

function truncated<Item>(
  items: readonly Item[],
  problemOf: (item: Item) => Problem,
  limit: number,
): readonly Problem[] {
  const shown = items.slice(0, limit).map((item) => problemOf(item));
  const last = shown.at(-1);
  if (items.length <= limit || last === undefined) return shown;
  const { remedy: _remedy, subjects: _subjects, args: _args, ...kind } = last;
  const omitted = items.length - limit;
  return [...shown, { ...kind, text: `… and ${omitted} more of the same kind`, omitted }];
}

/** Puts back what `problemList()` has omitted, up to a hundred problems in each list. */
export function withOmitted(problems: readonly Problem[]): readonly Problem[] {
  return problems.flatMap((each) => {
    const omitted = omittedBy.get(each);
    return omitted === undefined ? each : withOmitted(omitted());
  });
}

/** Keeps the first `MAX_LISTED` problems, and appends one that counts the rest. */
export function truncateProblems(problems: readonly Problem[]): readonly Problem[] {
  return problemList(problems, (one) => one);
}
