import { parse } from 'toml';
import { fail, ok, type Result } from '../../lib/result.ts';
import { nonAsciiIn } from '../../lib/text/non-ascii.ts';
import { quote, REDACTED_VALUE } from '../problem.ts';
import { configTables } from '../schema/tables.ts';
import { lineAndColumn } from './locate.ts';
import { commentedHeadersAbove } from './unknown-keys.ts';

export type TomlTable = Readonly<Record<string, unknown>>;

export type SyntaxProblem = {
  readonly line: number | undefined;
  readonly column: number | undefined;
  readonly message: string;
};

/** Parses TOML 1.1 and trims strings. Dates become null: no key accepts them, and they would look like strings or tables. */
export function parseToml(text: string): Result<TomlTable, SyntaxProblem> {
  try {
    return ok(trimStrings(parse(text, { useTemporal: true, temporal: DATES_AS_NULL })) as TomlTable);
  } catch (thrown) {
    return fail(describeFailure(text, thrown));
  }
}

/** Trims all strings, modifying tables and arrays in place. */
function trimStrings(value: unknown): unknown {
  if (typeof value === 'string') return value.trim();
  if (typeof value !== 'object' || value === null) return value;
  const container = value as Record<string, unknown>;
  for (const key of Object.keys(container)) container[key] = trimStrings(container[key]);
  return value;
}

const NULL_TYPE = { from: () => null };
const DATES_AS_NULL = {
  ZonedDateTime: NULL_TYPE,
  PlainDateTime: NULL_TYPE,
  PlainDate: NULL_TYPE,
  PlainTime: NULL_TYPE,
};

/** An error from the toml package. Grammar errors have `location`; semantic errors have `line` and `column`. */
type TomlError = {
  readonly message: string;
  readonly location?: { readonly start: { readonly offset: number } };
  readonly expected?: readonly Expectation[];
  readonly line?: number;
  readonly column?: number;
};

type Expectation = { readonly type: string; readonly text?: string };

function describeFailure(text: string, thrown: unknown): SyntaxProblem {
  const error = thrown as TomlError;
  if (error.location === undefined || error.expected === undefined)
    return { line: error.line, column: error.column, message: describeSemanticError(error, text) };
  const { offset } = error.location.start;
  const expected = describeExpectations(error.expected, text, offset);
  // Search the line for non-ASCII characters. The parser reports a typographic closing quote only at the end of the line.
  const code = text.codePointAt(offset);
  const linePrefix = text.slice(text.lastIndexOf('\n', offset - 1) + 1, offset);
  const nonAscii = nonAsciiIn(`${code === undefined ? '' : String.fromCodePoint(code)}${linePrefix}`);
  const hint = nonAscii === undefined ? '' : `; ${nonAscii.replace(/^it/, 'the line')}`;
  const restOfLine = text.slice(offset, offset + 40).replace(/\r?\n.*/s, '');
  return {
    ...lineAndColumn(text, offset),
    message: `expected ${expected}, got ${describeFound(text, offset)}${hint || valueHint(restOfLine, linePrefix)}`,
  };
}

/** Explains a semantic error, such as a duplicate key, without the toml package's advice for programmers. */
function describeSemanticError({ message, line }: TomlError, text: string): string {
  const redefined = /^Cannot redefine existing key '(.*)'\.$/s.exec(message);
  const orderError = redefined === null ? undefined : tableBeforeItsList(text.split('\n'), line ?? 0);
  if (orderError !== undefined) return orderError;
  if (redefined?.[1] !== undefined) {
    const hint = repetitionHint(redefined[1], text.split('\n'), line ?? 0);
    return `expected each key and table once, got ${quote(redefined[1])} again${hint}`;
  }
  const integer = /^Integer (-?\d+) /.exec(message);
  if (integer !== null) {
    const linePrefix = text.split('\n')[(line ?? 0) - 1] ?? '';
    return `expected an integer of at most 15 digits, got ${quoteUnlessSecret(linePrefix, integer[1] ?? '')}`;
  }
  return quote(message).slice(1, -1).replaceAll('\\"', '"').replace(/\.$/, '');
}

/** Returns a hint for a duplicate key or table, such as to write `[[pool]]` instead of `[pool]`. */
function repetitionHint(name: string, lines: readonly string[], line: number): string {
  const tables = configTables();
  if (tables.some(({ path, isList }) => isList && path.join('.') === name))
    return `; write each as [[${name}]]`;
  const key = name.slice(name.lastIndexOf('.') + 1);
  for (const { table, line: commentLine } of commentedHeadersAbove(lines, line)) {
    const homeTable = tables.find(({ path, keys }) => path.join('.') === table && keys.includes(key));
    if (homeTable !== undefined)
      return `; does it belong in ${homeTable.isList ? `[[${table}]]` : `[${table}]`}, whose line ${commentLine} is still a comment?`;
  }
  const isTable = /^\s*\[/.test(lines[line - 1] ?? '');
  const lineStart = isTable ? `\\[\\s*${RegExp.escape(name)}\\s*\\]` : `${RegExp.escape(key)}\\s*=`;
  const pattern = new RegExp(`^\\s*${lineStart}`);
  const firstIndex = lines.slice(0, line - 1).findLastIndex((text) => pattern.test(text));
  return firstIndex < 0 ? '' : `; the first is on line ${firstIndex + 1}`;
}

/** Returns a hint for values written in the style of other formats: unquoted strings, `True`, `yes` or `007`. */
function valueHint(rest: string, linePrefix: string): string {
  const word = /^(?:true|yes|on|false|no|off)\b/i.exec(rest)?.[0].toLowerCase();
  if (word !== undefined && /[=[,]\s*$/.test(linePrefix))
    return `; write ${['true', 'yes', 'on'].includes(word) ? 'true' : 'false'}`;
  const [, number] = /^[\s\w.-]+=\s*([\d.,]+)\s*(?:#.*)?$/.exec(`${linePrefix}${rest}`) ?? [];
  // Three groups after dots are more likely an IPv4 address.
  if (number !== undefined && /^(?:0\d+|\d{1,3}(?:(?:,\d{3})+|(?:\.\d{3}){2}))$/.test(number))
    return '; write a number without leading zeros or separators, and text in quotes';
  // A number followed by more characters is an unquoted string, such as an IP or `30s`.
  if (/(?:^|[=[,])\s*\d+(?:\.\d+)?$/.test(linePrefix) && /^[.:/\w-]/.test(rest)) return '; text needs quotes';
  return /(?:^|[[,])\s*$/.test(linePrefix) && /^[a-z*]/i.test(rest) ? '; text needs quotes' : '';
}

/** Explains the error if a table like `[pool.aggregate]` precedes the first `[[pool]]`. The parser blames the `[[pool]]` line. */
function tableBeforeItsList(lines: readonly string[], line: number): string | undefined {
  const list = /^\s*\[\[\s*([\w-]+)\s*\]\]/.exec(lines[line - 1] ?? '')?.[1];
  if (list === undefined) return undefined;
  const tableIndex = lines.findIndex((one) => /^\s*\[\s*([\w-]+)\s*\./.exec(one)?.[1] === list);
  if (tableIndex < 0 || tableIndex >= line - 1) return undefined;
  const table = (lines[tableIndex] ?? '').replace(/#.*/, '').trim();
  return `expected ${quote(table).slice(1, -1)} after the [[${list}]] that it is for, got it before, on line ${tableIndex + 1}`;
}

function describeFound(text: string, offset: number): string {
  const rest = text.slice(offset, offset + 40);
  if (rest === '') return 'the end of the file';
  if (/^\r?\n/.test(rest)) return 'the end of the line';
  if (rest.startsWith('```')) return '"```", which is not TOML: delete that line';
  const linePrefix = text.slice(text.lastIndexOf('\n', offset - 1) + 1, offset);
  return quoteUnlessSecret(linePrefix, /^(?:[\w.-]+|.)/su.exec(rest)?.[0] ?? rest);
}

/** Matches any key that may hold a secret, even one that lbd does not have: `password = …` is a likely mistake. */
const SECRET_KEY =
  /(?:pass|pwd|secret|token|key|encrypt|md5|auth|credential|kubeconfig)[\w-]*["']?(?:\s*[=:]|\s)/i;

/** Quotes `token` for an error message, or redacts it if the text before it on the line suggests a secret. */
function quoteUnlessSecret(linePrefix: string, token: string): string {
  return SECRET_KEY.test(linePrefix) ? REDACTED_VALUE : quote(token);
}

/** Describes in plain English what the parser expected. The grammar only lists every character that could follow. */
function describeExpectations(expected: readonly Expectation[], text: string, offset: number): string {
  const literals = new Set(expected.flatMap((one) => (one.type === 'literal' ? [one.text ?? ''] : [])));
  if (literals.has('true') && literals.has('{'))
    return literals.has(']') ? 'a value or "]"' : 'a value (text needs quotes)';
  if (literals.has('=')) return '"=" and a value after the key';
  const isInString = literals.has('\\') || literals.has("'''") || (literals.size === 1 && literals.has("'"));
  if (isInString) return 'the closing quote of the text before';
  if (literals.has(']') && literals.has(',')) return '"," or "]" after an element of the array';
  if (literals.has('}')) return '"," or "}" in the inline table';
  if (literals.has(']')) return '"]" at the end of the table name';
  if (/(?:^|\n)[ \t]*$/.test(text.slice(0, offset))) return 'a key, a [table] or a comment';
  if (literals.has('#')) return 'the end of the line';
  return 'a complete value';
}
