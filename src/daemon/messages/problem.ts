import type { Problem } from '../types.ts';
import { PROBLEM_KINDS, type ProblemCode } from './problem-codes.ts';

/** The names in braces in a text: `nic` in `ip link set {nic} up`. */
type Names<Text extends string> = Text extends `${string}{${infer Name}}${infer Rest}`
  ? Name | Names<Rest>
  : never;
type RemedyNames<Code extends ProblemCode> = Names<(typeof PROBLEM_KINDS)[Code]['remedy']>;
type RemedyValues<Code extends ProblemCode> = [RemedyNames<Code>] extends [never]
  ? readonly []
  : readonly [Readonly<Record<RemedyNames<Code>, string>>];

/** A problem of the kind `code`. `values` are what the remedy of that kind names in braces. */
export function problem<Code extends ProblemCode>(
  code: Code,
  text: string,
  ...values: RemedyValues<Code>
): Problem {
  const { severity, remedy } = PROBLEM_KINDS[code];
  const known: Readonly<Record<string, string>> = values[0] ?? {};
  const command = remedy.replaceAll(/\{(\w+)\}/g, (_, name: string) => shellWord(name, known[name]));
  return { severity, text, code, remedy: command };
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
  const { remedy: _ofOne, ...kind } = last;
  return [...shown, { ...kind, text: moreText(items.length - LISTED_MAX) }];
}

/** The same for problems that are there already, because there are few of them. */
export function listAll(problems: readonly Problem[]): readonly Problem[] {
  return problemList(problems, (one) => one);
}

function moreText(count: number): string {
  return `… and ${count} more of the same kind`;
}

/** Whether it stands for the problems that a list leaves out. */
export function isOverflow({ text }: Problem): boolean {
  return text.startsWith('… and ');
}
