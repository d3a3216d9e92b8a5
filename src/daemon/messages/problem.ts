import type { Problem, Subjects } from '../types.ts';
import { PROBLEM_KINDS, type ProblemCode } from './problem-codes.ts';

/** The placeholders of a template: `nic` in `ip link set {nic} up`. */
type Placeholders<Text extends string> = Text extends `${string}{${infer Name}}${infer Rest}`
  ? Name | Placeholders<Rest>
  : never;
type RemedyPlaceholders<Code extends ProblemCode> = Placeholders<(typeof PROBLEM_KINDS)[Code]['remedy']>;
type SubjectsArgument<Code extends ProblemCode> = [RemedyPlaceholders<Code>] extends [never]
  ? readonly [Subjects?]
  : readonly [Subjects & Readonly<Record<RemedyPlaceholders<Code>, string>>];

/** Builds a problem for the status. `names` are the VIP, host or NIC that it is about, the main one first; they fill in the remedy. */
export function problem<Code extends ProblemCode>(
  code: Code,
  text: string,
  ...[names]: SubjectsArgument<Code>
): Problem {
  const { severity, remedy } = PROBLEM_KINDS[code];
  const entries = Object.entries<string>(names ?? {}).filter(([, name]) => name !== '');
  const subjects = Object.fromEntries(entries);
  const command = remedy.replaceAll(/\{(\w+)\}/g, (_, kind: string) => shellWord(kind, subjects[kind]));
  return { severity, text, code, remedy: command, ...(entries.length > 0 && { subjects }) };
}

/** Quotes a value for a suggested shell command. A value like `-x` becomes a placeholder: another machine may have supplied it. */
function shellWord(name: string, value = ''): string {
  if (value === '' || value.startsWith('-')) return name.toUpperCase();
  return /^[\w./:@%+-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;
}

const MAX_LISTED = 10;

/** Truncates a list of texts, and appends a count of the rest. */
export function truncateTexts(texts: readonly string[]): readonly string[] {
  if (texts.length <= MAX_LISTED) return texts;
  return [...texts.slice(0, MAX_LISTED), moreText(texts.length - MAX_LISTED)];
}

/** Builds a problem for each of the first `MAX_LISTED` items, and one that counts the rest. There may be tens of thousands. */
export function problemList<Item>(
  items: readonly Item[],
  problemOf: (item: Item) => Problem,
): readonly Problem[] {
  const shown = items.slice(0, MAX_LISTED).map((item) => problemOf(item));
  const last = shown.at(-1);
  if (items.length <= MAX_LISTED || last === undefined) return shown;
  const { remedy: _remedy, subjects: _subjects, ...kind } = last;
  const omitted = items.length - MAX_LISTED;
  return [...shown, { ...kind, text: moreText(omitted), omitted }];
}

/** Keeps the first `MAX_LISTED` problems, and appends one that counts the rest. */
export function truncateProblems(problems: readonly Problem[]): readonly Problem[] {
  return problemList(problems, (one) => one);
}

function moreText(count: number): string {
  return `… and ${count} more of the same kind`;
}
