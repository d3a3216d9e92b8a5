/** Builds error messages for unknown configuration keys, with a guess at what the user meant. */

import { closestMatch } from '../../lib/text/suggest.ts';
import { type KeyPath, MAX_PROBLEMS, quote } from '../problem.ts';
import { adviceForKey } from './aliases.ts';

/** The schema's tables by dotted name, such as `gossip.timing`. The root table has the empty name. */
export type KnownTables = ReadonlyMap<string, KnownTable>;

type KnownTable = {
  /** The TOML header, such as `[[pool]]`. */
  readonly header: string;
  /** The valid keys, including the names of nested tables. */
  readonly keys: readonly string[];
  /** True if the user chooses the table's keys, such as the Service names in `[pool.reserve]`. */
  readonly hasFreeKeys: boolean;
};

export type CommentedHeader = { readonly table: string; readonly line: number };

export type KeyContext = {
  readonly knownTables: KnownTables;
  /** Returns the commented-out headers between a key and its table's header, nearest first. */
  readonly commentedHeadersOf: (path: KeyPath) => readonly CommentedHeader[];
  readonly isTable: (path: KeyPath) => boolean;
};

type Problem = { readonly path: KeyPath; readonly message: string };

/** Reports each unknown key. Keys that all belong in the same other table share one problem. */
export function unknownKeys(path: KeyPath, keys: readonly string[], context: KeyContext): readonly Problem[] {
  const keysByTable = new Map<string, string[]>();
  const problems: Problem[] = [];
  for (const [index, key] of keys.entries()) {
    // Searching for a similar key is slow, so skip it for problems that will not be shown.
    if (index >= MAX_PROBLEMS) {
      problems.push({ path: [...path, key], message: `expected a known key, got ${quote(key)}` });
      continue;
    }
    // If the key belongs to a table whose header is commented out above it, report that and make no other guess.
    const commentedTable = commentedOutTableOf(path, key, context);
    const advice = commentedTable === undefined ? adviceFor(path, key, keys, context) : undefined;
    if (advice !== undefined) {
      problems.push({ path: [...path, key], message: `expected a known key, got ${quote(key)}; ${advice}` });
      continue;
    }
    const homeTable = commentedTable ?? properTableOf(path, key, keys, context);
    if (homeTable === undefined) {
      problems.push({ path: [...path, key], message: describeMisspelling(path, key, context) });
    } else keysByTable.set(homeTable, [...(keysByTable.get(homeTable) ?? []), key]);
  }
  for (const [homeTable, [first = '', ...otherKeys]] of keysByTable) {
    const names = [first, ...otherKeys].map(quote).join(' and ');
    const message =
      otherKeys.length === 0
        ? `expected a known key, got ${names}, which belongs in ${homeTable}`
        : `expected known keys, got ${names}, which belong in ${homeTable}`;
    problems.push({ path: [...path, first], message });
  }
  return problems;
}

/** Returns a hint if the key is another tool's name for an lbd setting. Gives none if the real mistake is a missing table header. */
function adviceFor(
  path: KeyPath,
  key: string,
  allKeys: readonly string[],
  { knownTables, isTable }: KeyContext,
): string | undefined {
  if (path.length === 0 && !isTable([key])) return undefined;
  const isHeaderMissing =
    allKeys.length > 1 &&
    knownTables.values().some(({ keys }) => allKeys.every((each) => keys.includes(each)));
  return isHeaderMissing ? undefined : adviceForKey(tableName(path), key);
}

/** Returns the headers of the tables that accept the key, if it looks misplaced rather than misspelt. */
function properTableOf(
  path: KeyPath,
  key: string,
  allKeys: readonly string[],
  context: KeyContext,
): string | undefined {
  const { knownTables, isTable } = context;
  const isTopLevelTable = path.length === 0 && isTable([key]);
  const siblings = knownTables.get(tableName(path))?.keys ?? [];
  if (isTopLevelTable || (path.length > 0 && closestMatch(key, siblings) !== undefined)) return undefined;
  const candidates = [...knownTables].filter(([name, { keys }]) => name !== '' && keys.includes(key));
  // Prefer tables that have all the unknown keys: only [[pool]] has both `name` and `addresses`.
  const withAllKeys = candidates.filter(([, { keys }]) => allKeys.every((each) => keys.includes(each)));
  const headers = (withAllKeys.length > 0 ? withAllKeys : candidates).map(([, { header }]) => header);
  const sorted = headers.toSorted((left, right) => Number(isList(left)) - Number(isList(right)));
  return sorted.length === 0 ? undefined : sorted.join(' or ');
}

function isList(header: string): boolean {
  return header.startsWith('[[');
}

/** If the key belongs to a table whose header is commented out above it, returns that header and its line for a message. */
export function commentedOutTableOf(
  path: KeyPath,
  key: string,
  { knownTables, commentedHeadersOf }: KeyContext,
): string | undefined {
  for (const { table, line } of commentedHeadersOf([...path, key])) {
    const homeTable = knownTables.get(table);
    if (homeTable?.keys.includes(key) || (homeTable?.hasFreeKeys && key.includes('/')))
      return `${homeTable.header}, whose line ${line} is still a comment`;
  }
  return undefined;
}

function describeMisspelling(path: KeyPath, key: string, { knownTables, isTable }: KeyContext): string {
  const siblings = knownTables.get(tableName(path))?.keys ?? [];
  const isTableName = path.length === 0 && isTable([key]);
  const message = `expected a known key, got ${quote(key)}`;
  if (path.length > 0 || isTableName) {
    const suggestion = closestMatch(key, siblings);
    if (suggestion !== undefined)
      return `${message}; did you mean ${knownTables.get(tableName([...path, suggestion]))?.header ?? quote(suggestion)}?`;
    // The key may name a nested table without its parent, as in `[[peer]]`, or a table written as a key of another table.
    const table = [...knownTables].find(([name]) => name.slice(name.lastIndexOf('.') + 1) === key);
    if (table !== undefined) return `${message}; did you mean ${table[1].header}?`;
  } else {
    for (const [name, { header, keys }] of knownTables) {
      const suggestion = name === '' ? undefined : closestMatch(key, keys);
      if (suggestion !== undefined)
        return `${message}; did you mean ${quote(suggestion)}, which belongs in ${header}?`;
    }
  }
  const expectedKind = path.length === 0 ? 'a known table' : 'a known key';
  return `expected ${expectedKind} (${siblings.join(', ')}), got ${quote(key)}`;
}

/** Returns the dotted table name of a path without list indexes, such as `bgp.peer`. */
export function tableName(path: KeyPath): string {
  return path.filter((part) => typeof part === 'string').join('.');
}

/** How far above a key to search for a commented-out header: more than the longest comment block in the packaged lbd.toml. */
const MAX_LINES_SEARCHED = 200;

/** Returns the commented-out headers between a line (1-based) and the nearest real header above it. */
export function commentedHeadersAbove(lines: readonly string[], line: number): readonly CommentedHeader[] {
  const headers: CommentedHeader[] = [];
  for (let at = line - 1; at > 0 && at > line - MAX_LINES_SEARCHED; at--) {
    const text = lines[at - 1] ?? '';
    if (/^\s*\[/.test(text)) break;
    const header = /^\s*#\s*\[{1,2}([\w.]{1,64})\]{1,2}\s*(?:#.*)?$/.exec(text);
    if (header?.[1] !== undefined) headers.push({ table: header[1], line: at });
  }
  return headers;
}
