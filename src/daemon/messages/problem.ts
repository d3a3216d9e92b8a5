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

/** Builds a problem. The subjects, main subject first, also fill the placeholders in the remedy. Empty names are dropped. */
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

/**
 * A value as one word for a shell. Some values come from other machines: one that would be an option is left out, as in
 * docs/reference/problems.md.
 */
function shellWord(name: string, value = ''): string {
  if (value === '' || value.startsWith('-')) return name.toUpperCase();
  return /^[\w./:@%+-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;
}

const LISTED_MAX = 10;

/** The first texts of a list, and how many more there are. */
export function listed(texts: readonly string[]): readonly string[] {
  if (texts.length <= LISTED_MAX) return texts;
  return [...texts.slice(0, LISTED_MAX), moreText(texts.length - LISTED_MAX)];
}

/**
 * The problems of the first items, and how many more there are. There may be tens of thousands, so `problemOf` is not called
 * for the others.
 */
export function problemList<Item>(
  items: readonly Item[],
  problemOf: (item: Item) => Problem,
): readonly Problem[] {
  const shown = items.slice(0, LISTED_MAX).map((item) => problemOf(item));
  const last = shown.at(-1);
  if (items.length <= LISTED_MAX || last === undefined) return shown;
  const { remedy: _remedy, subjects: _subjects, ...kind } = last;
  const omitted = items.length - LISTED_MAX;
  return [...shown, { ...kind, text: moreText(omitted), omitted }];
}

/** The same for problems that are there already, because there are few of them. */
export function listAll(problems: readonly Problem[]): readonly Problem[] {
  return problemList(problems, (one) => one);
}

function moreText(count: number): string {
  return `… and ${count} more of the same kind`;
}
