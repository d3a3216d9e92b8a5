import type { ConfigProblem } from './types.ts';

/** Where a value stands in the document: `['pool', 0, 'addresses', 1]`. */
export type KeyPath = readonly (string | number)[];

/** Without a limit, a file that is not for lbd could give a message per line. */
export const MAX_PROBLEMS = 100;

const LONGEST_QUOTE = 80;

/** Keys that name the file of a secret. Some people write the secret itself there, so messages do not quote these values. */
export const SECRET_FILES: readonly string[] = ['key_file', 'kubeconfig', 'password_file', 'token_file'];
/** Messages have this text instead of such a value. */
export const NOT_SHOWN = 'something else, not shown because it may be a secret';

/** For a pool whose `addresses` ask for DHCP. */
export const USE_DHCP =
  'to use DHCP, set ipam = "dhcp", and set addresses to the range that the DHCP server leases';

/** `file:line: key: message`, without the parts that are unknown; the form that editors and `grep -n` use. */
export function formatProblem(problem: ConfigProblem): string {
  const column = problem.column === undefined ? '' : `:${problem.column}`;
  const place = problem.line === undefined ? problem.file : `${problem.file}:${problem.line}${column}`;
  const severity = problem.severity === 'warning' ? 'warning: ' : '';
  return `${place}: ${severity}${problem.key === '' ? '' : `${problem.key}: `}${problem.message}`;
}

/** `pool[0].addresses[1]`; a key that is not bare TOML is quoted, as in the file. */
export function formatKey(path: KeyPath): string {
  let text = '';
  for (const part of path) {
    if (typeof part === 'number') text += `[${part}]`;
    else text += `${text === '' ? '' : '.'}${/^[A-Za-z0-9_-]+$/.test(part) ? shorten(part) : quote(part)}`;
  }
  return text;
}

/** Formats a wrong value for a message: simple values as in TOML, tables and arrays only by their type. */
export function formatValue(value: unknown): string {
  if (value === undefined) return 'nothing';
  if (value === null) return 'a date or time';
  if (typeof value === 'string') return quote(value);
  if (Array.isArray(value)) return value.length === 0 ? 'an empty array' : 'an array';
  if (typeof value === 'object') return 'a table';
  return value === Number.POSITIVE_INFINITY ? 'inf' : String(value);
}

/** Quotes a text as JSON on one line, safe for a terminal. Long texts are cut. */
export function quote(text: string): string {
  return JSON.stringify(shorten(text)).replaceAll(
    /[\u007f-\u00a0\u00ad\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Errors and warnings in the order of the files, at most MAX_PROBLEMS, followed by one with the number of the rest. */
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
  const rest = sorted.slice(MAX_PROBLEMS);
  const [first] = rest;
  if (first === undefined) return sorted;
  const severity = rest.some((problem) => problem.severity === 'error') ? 'error' : 'warning';
  const message = `${rest.length} more ${rest.length === 1 ? 'problem is' : 'problems are'} not shown`;
  return [
    ...sorted.slice(0, MAX_PROBLEMS),
    { severity, file: first.file, line: undefined, key: '', message },
  ];
}

function shorten(text: string): string {
  return text.length <= LONGEST_QUOTE ? text : `${text.slice(0, LONGEST_QUOTE)}…`;
}
