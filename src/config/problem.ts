import { printable } from '../lib/text/printable.ts';
import type { ConfigProblem } from './types.ts';

/** The path of a value in the TOML document, such as `['pool', 0, 'addresses', 1]`. */
export type KeyPath = readonly (string | number)[];

/** The most errors and warnings that are printed. A file that is not an lbd configuration could produce one per line. */
export const MAX_PROBLEMS = 100;

const MAX_QUOTE_LENGTH = 80;

/** Keys that name a file with a secret. Users sometimes paste the secret itself, so messages never quote these values. */
export const SECRET_FILE_KEYS: readonly string[] = ['key_file', 'kubeconfig', 'password_file', 'token_file'];
export const REDACTED_VALUE = 'something else, not shown because it may be a secret';

export const DHCP_HINT =
  'to use DHCP, set ipam = "dhcp", and set addresses to the range that the DHCP server leases';

/** Formats a problem as `file:line: key: message`, like compilers and `grep -n`. Omits unknown parts. */
export function formatProblem(problem: ConfigProblem): string {
  const column = problem.column === undefined ? '' : `:${problem.column}`;
  const location = problem.line === undefined ? problem.file : `${problem.file}:${problem.line}${column}`;
  const severity = problem.severity === 'warning' ? 'warning: ' : '';
  return `${printable(location)}: ${severity}${problem.key === '' ? '' : `${problem.key}: `}${problem.message}`;
}

/** Formats a path as `pool[0].addresses[1]`. Quotes keys that TOML would quote. */
export function formatKey(path: KeyPath): string {
  let text = '';
  for (const part of path) {
    if (typeof part === 'number') text += `[${part}]`;
    else text += `${text === '' ? '' : '.'}${/^[A-Za-z0-9_-]+$/.test(part) ? truncate(part) : quote(part)}`;
  }
  return text;
}

/** Formats an invalid value for a message: scalars as in TOML, tables and arrays only by their type. */
export function formatValue(value: unknown): string {
  if (value === undefined) return 'nothing';
  if (value === null) return 'a date or time';
  if (typeof value === 'string') return quote(value);
  if (Array.isArray(value)) return value.length === 0 ? 'an empty array' : 'an array';
  if (typeof value === 'object') return 'a table';
  return value === Number.POSITIVE_INFINITY ? 'inf' : String(value);
}

/** Quotes a string as JSON, escaped for a terminal. Truncates long strings. */
export function quote(text: string): string {
  return JSON.stringify(truncate(text)).replaceAll(
    /[\u007f-\u00a0\u00ad\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Matches a result of `quote()`, even if its end was cut off. */
export const QUOTED = /"(?:[^"\\]|\\.)*"?/g;

/** Lists where `message` quotes a string in `value`, a part of one or a correction. `expected` is text that does not come from the value. */
export function quotesOf(value: unknown, message: string, expected = ''): readonly string[] {
  if (typeof value === 'object' && value !== null)
    return [...new Set(Object.values(value).flatMap((each) => quotesOf(each, message, expected)))];
  if (typeof value !== 'string' || value === '') return [];
  const lettersOf = (text: string) => text.toLowerCase().replaceAll(/\\u.{4}|\\.|[^\p{L}\p{N}]/gu, '');
  const letters = lettersOf(JSON.stringify(value));
  const similar = (message.match(QUOTED) ?? []).filter(
    (quoted) =>
      !expected.includes(quoted) &&
      (letters.includes(lettersOf(quoted)) || lettersOf(quoted).includes(letters)),
  );
  return message.includes(quote(value)) ? [quote(value), ...similar] : similar;
}

/** Sorts problems by file and line. Keeps the first `MAX_PROBLEMS`, and appends an entry that counts the rest. */
export function sortProblems(
  problems: readonly ConfigProblem[],
  files: readonly { readonly file: string }[] = [],
): readonly ConfigProblem[] {
  const order = new Map(files.map(({ file }, index) => [file, index]));
  const sorted = problems.toSorted(
    (left, right) =>
      (order.get(left.file) ?? 0) - (order.get(right.file) ?? 0) ||
      (left.line ?? 0) - (right.line ?? 0) ||
      (left.column ?? 0) - (right.column ?? 0) ||
      left.key.localeCompare(right.key, 'en', { numeric: true }),
  );
  const omitted = sorted.slice(MAX_PROBLEMS);
  const [first] = omitted;
  if (first === undefined) return sorted;
  const severity = omitted.some((problem) => problem.severity === 'error') ? 'error' : 'warning';
  const message = `${omitted.length} more ${omitted.length === 1 ? 'problem is' : 'problems are'} not shown`;
  return [
    ...sorted.slice(0, MAX_PROBLEMS),
    { severity, file: first.file, line: undefined, key: '', message },
  ];
}

function truncate(text: string): string {
  return text.length <= MAX_QUOTE_LENGTH ? text : `${text.slice(0, MAX_QUOTE_LENGTH)}…`;
}
