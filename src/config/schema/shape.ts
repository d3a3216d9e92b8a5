import type { core } from 'zod/mini';
import { nonAsciiIn } from '../../lib/text/non-ascii.ts';
import { DHCP } from '../defaults.ts';
import {
  DHCP_HINT,
  formatValue,
  type KeyPath,
  MAX_PROBLEMS,
  quote,
  REDACTED_VALUE,
  SECRET_FILE_KEYS,
} from '../problem.ts';
import { correctionOf, expectedText, isAccepted, numberReadings, splitValues } from '../toml/correction.ts';
import type { TomlTable } from '../toml/syntax.ts';
import {
  commentedOutTableOf,
  type KeyContext,
  type KnownTables,
  tableName,
  unknownKeys,
} from '../toml/unknown-keys.ts';
import { EXPECTED_PATH } from './schema-text.ts';

/** `expected` is the part of the message that does not come from the value. */
export type ShapeProblem = { readonly path: KeyPath; readonly message: string; readonly expected?: string };

/** Converts zod's issues into lbd's messages: one problem for each wrong value and each unknown key. */
export function shapeProblems(
  issues: readonly core.$ZodIssue[],
  document: TomlTable,
  context: Omit<KeyContext, 'isTable'> & { readonly floatAt: (path: KeyPath) => string | undefined },
): readonly ShapeProblem[] {
  const isTable = (path: KeyPath) => holdsTables(valueAt(document, path));
  const keyContext = { ...context, isTable };
  const reportedKeys = new Set<string>();
  return issues.flatMap<ShapeProblem>((issue, index) => {
    // Report only the first of zod's issues for each value: -1.5 would be both "not an integer" and "too small".
    if (issue.code !== 'unrecognized_keys') {
      const key = issue.path.join('\0');
      if (reportedKeys.has(key)) return [];
      reportedKeys.add(key);
    }
    const path = issue.path.filter((part) => typeof part !== 'symbol');
    if (issue.code === 'unrecognized_keys')
      return unknownKeys(path, issue.keys, keyContext).map((each) => ({ ...each, expected: each.message }));
    if (issue.code === 'invalid_key')
      return { path, message: `${issue.issues[0]?.message}, got ${quote(String(path.at(-1)))}` };
    const value = valueAt(document, path);
    const float = context.floatAt(path);
    const valueText = shownValue(issue, path, value, float);
    const expected = expectedMessage(issue, path, value);
    const home = homeDirectoryMistake(expected, value);
    if (home !== undefined) return [{ path, message: `${expected}, ${home}`, expected }];
    const baseMessage = `${expected}, got ${valueText}`;
    const message = withTableHint(path, value, baseMessage, context.knownTables);
    // The "did you mean" search is slow. Skip it if the problem is already explained, involves a secret, or will not be shown.
    const skipsCorrection =
      message !== baseMessage || valueText === REDACTED_VALUE || isSecretKey(path) || index >= MAX_PROBLEMS;
    const hint =
      hintFor(path, value, keyContext) ||
      (skipsCorrection ? '' : correctionHint(issue, path, float ?? value, baseMessage));
    return [{ path, message: `${message}${hint}`, expected }];
  });
}

/** Explains a path such as `~/.kube/config`, without quoting more of a value that may be a secret. */
function homeDirectoryMistake(expected: string, value: unknown): string | undefined {
  if (!expected.startsWith(EXPECTED_PATH) || typeof value !== 'string') return undefined;
  const [, home] = /^(~|\$HOME|\$\{HOME\})(?:[-.\w]*\/|$)/.exec(value) ?? [];
  return (
    home &&
    `got one that begins with ${home}; lbd does not expand ${home}, and its systemd unit hides home directories, so use a path outside them`
  );
}

function shownValue(issue: core.$ZodIssue, path: KeyPath, value: unknown, float: string | undefined): string {
  if (issue.code === 'too_big' && Array.isArray(value)) return String(value.length);
  if (path.at(-1) === 'reply_mark_mask' && Number.isSafeInteger(value) && Number(value) >= 0)
    return `0x${Number(value).toString(16).padStart(8, '0')}`;
  const mayBeSecret = isSecretKey(path) && typeof value !== 'object';
  // Hide credentials in a URL, even without a scheme: `user:password@host` or `?token=…`.
  const hasPassword = typeof value === 'string' && /:[^:\n]*@|[?&][\w-]+=/.test(value);
  return mayBeSecret || hasPassword ? REDACTED_VALUE : (float ?? formatValue(value));
}

/** Whether the key is the path of a secret file. Its value may be the secret itself, pasted by mistake. */
function isSecretKey(path: KeyPath): boolean {
  return SECRET_FILE_KEYS.some((key) => path.includes(key));
}

function correctionHint(issue: core.$ZodIssue, path: KeyPath, value: unknown, message: string): string {
  const readings = typeof value === 'string' ? numberReadings(path, value) : [];
  if (readings.length > 0) return `; write ${readings.join(', or ')}`;
  const choices = issue.code === 'invalid_value' ? issue.values.map(String) : [];
  const correction = correctionOf(path, value, choices);
  if (correction === undefined) return '';
  // Omit "did you mean" if the message already has the correction, as in "expected no host bits, as in 192.0.2.0/24".
  return message.includes(`as in ${correction.replaceAll('"', '')},`) ? '' : `; did you mean ${correction}?`;
}

/** Returns a suffix for an error message that points out a subtle mistake, such as a non-ASCII character or a commented-out header. */
function hintFor(path: KeyPath, value: unknown, context: KeyContext): string {
  const nonAscii = typeof value === 'string' ? nonAsciiIn(value) : undefined;
  if (nonAscii !== undefined) return `; ${nonAscii}`;
  const [key, table] = [path.at(-1), path.slice(0, -1)];
  if (tableName(path) === 'pool.addresses' && typeof value === 'string' && value.toLowerCase() === DHCP)
    return `; ${DHCP_HINT}`;
  if (typeof value === 'string' && typeof key === 'number') return separatorHint(value, path);
  if (typeof key !== 'string' || table.length === 0) return '';
  const name = tableName(table);
  if (name === 'pool.node_interfaces') return nodeKeyHint(key, value, context.knownTables);
  const header = context.knownTables.get(name)?.header;
  if (value === undefined) {
    const commented = context.commentedHeadersOf(path).find((above) => above.table === name);
    return commented === undefined ? '' : `; line ${commented.line} with ${header} is still a comment`;
  }
  const likelyTable = commentedOutTableOf(table, key, context);
  if (likelyTable !== undefined) return `; does it belong in ${likelyTable}?`;
  const values =
    typeof value === 'string' && typeof table.at(-1) === 'number' ? splitValues(value, path) : undefined;
  // Suggest one table per value only if the values are separated by commas or semicolons. A single name may contain a space.
  const needsTablePerValue = values !== undefined && /[,;]/.test(String(value)) && !isAccepted(path, values);
  return needsTablePerValue ? `; write one ${header} for each` : '';
}

function nodeKeyHint(key: string, value: unknown, knownTables: KnownTables): string {
  if (knownTables.get('pool')?.keys.includes(key))
    return '; write the keys of the pool above [pool.node_interfaces]';
  // TOML reads `node1.example.com = […]` as nested tables.
  return holdsTables(value) ? '; put a Node name with dots in quotes' : '';
}

/** Suggests `["a", "b"]` for a string such as `"a, b"`; empty otherwise. If `path` is given, each part must be valid for that key. */
export function separatorHint(value: string, path?: KeyPath): string {
  const parts = splitValues(value, path);
  if (parts === undefined || (path !== undefined && !parts.every((part) => isAccepted(path, part))))
    return '';
  return `; write them as separate elements: [${parts.map(quote).join(', ')}]`;
}

function holdsTables(value: unknown): boolean {
  const first: unknown = Array.isArray(value) ? value[0] : value;
  return typeof first === 'object' && first !== null && !Array.isArray(first);
}

function expectedMessage(issue: core.$ZodIssue, path: KeyPath, value: unknown): string {
  if (issue.code === 'invalid_type' && issue.message.startsWith('expected')) return issue.message;
  if (issue.code === 'invalid_type' && issue.expected === 'string')
    return expectedText(path, value) ?? 'expected text in quotes';
  if (issue.code === 'invalid_type') return `expected ${TYPE_NAMES[issue.expected] ?? issue.expected}`;
  if (issue.code === 'invalid_value') {
    const choices = issue.values.map(String).map(quote);
    return `expected ${[choices.slice(0, -1).join(', '), choices.at(-1)].filter(Boolean).join(' or ')}`;
  }
  // zod reports one issue for each alternative of a union. Use the first issue that has one of lbd's "expected …" messages.
  if (issue.code === 'invalid_union' && typeof value === 'string') {
    return (
      issue.errors.flat().find((nested) => nested.message.startsWith('expected'))?.message ?? issue.message
    );
  }
  return issue.message;
}

const TYPE_NAMES: Readonly<Record<string, string>> = {
  boolean: 'true or false',
  array: 'an array',
  object: 'a table',
  record: 'a table',
};

/**
 * Improves the message for a wrong table header: `[pool]` where a list is needed, `[[local]]` where only one table is allowed, and a
 * [pool.aggregate] without its [[pool]].
 */
function withTableHint(path: KeyPath, value: unknown, message: string, knownTables: KnownTables): string {
  if (typeof path.at(-1) !== 'string') return message;
  const name = tableName(path);
  const header = knownTables.get(name)?.header;
  if (header === `[[${name}]]` && typeof value === 'object' && value !== null && !Array.isArray(value)) {
    const [inner, ...more] = Object.keys(value);
    if (more.length === 0 && knownTables.has(`${name}.${inner}`)) {
      return `expected [${name}.${inner}] after the ${header} that it is for, in the same file, got it alone`;
    }
    return `expected ${header} with two brackets, got [${name}]`;
  }
  if (header === `[${name}]` && Array.isArray(value)) return `expected one table [${name}], got an array`;
  const isTable = typeof value === 'object' && value !== null;
  return header === undefined || isTable ? message : `${message}; write ${header} on a line of its own`;
}

export function valueAt(document: TomlTable, path: KeyPath): unknown {
  let value: unknown = document;
  for (const part of path) {
    if (typeof value !== 'object' || value === null || !Object.hasOwn(value, part)) return undefined;
    value = (value as Record<string | number, unknown>)[part];
  }
  return value;
}
