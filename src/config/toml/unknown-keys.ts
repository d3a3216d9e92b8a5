import { nearest } from '../../lib/text/suggest.ts';
import { type KeyPath, MAX_PROBLEMS, quote } from '../problem.ts';
import { adviceForKey } from './other-names.ts';

/** Builds error messages for unknown configuration keys, with a guess at what the user meant. */

/** The schema's tables by dotted name, such as `gossip.timing`. The root table has the empty name. */
export type KnownTables = ReadonlyMap<string, KnownTable>;

type KnownTable = {
  /** The TOML header, such as `[[pool]]`. */
  readonly header: string;
  /** The valid keys, including the names of nested tables. */
  readonly keys: readonly string[];
  /** True if the table accepts arbitrary keys (Service names). */
  readonly isOpen: boolean;
};

/** A table header that is commented out. */
export type CommentedHeader = { readonly table: string; readonly line: number };

export type Surroundings = {
  readonly known: KnownTables;
  /** Returns the commented-out headers between a key and its table's header, nearest first. */
  readonly commentedAbove: (path: KeyPath) => readonly CommentedHeader[];
  /** Whether the value at a path is a table or a list of tables. */
  readonly isTable: (path: KeyPath) => boolean;
};

type Problem = { readonly path: KeyPath; readonly message: string };

/** Reports each unknown key. Keys that all belong in the same other table share one problem. */
export function unknownKeys(
  path: KeyPath,
  keys: readonly string[],
  surroundings: Surroundings,
): readonly Problem[] {
  const moved = new Map<string, string[]>();
  const problems: Problem[] = [];
  for (const [index, key] of keys.entries()) {
    // Searching for a similar key is slow, so skip it for problems that will not be shown.
    if (index >= MAX_PROBLEMS) {
      problems.push({ path: [...path, key], message: `expected a known key, got ${quote(key)}` });
      continue;
    }
    // A key below the commented-out header of its table is misplaced, so skip the other guesses.
    const commented = commentedHome(path, key, surroundings);
    const advice = commented === undefined ? adviceFor(path, key, keys, surroundings) : undefined;
    if (advice !== undefined) {
      problems.push({ path: [...path, key], message: `expected a known key, got ${quote(key)}; ${advice}` });
      continue;
    }
    const home = commented ?? homeOf(path, key, keys, surroundings);
    if (home === undefined) {
      problems.push({ path: [...path, key], message: misspelt(path, key, surroundings) });
    } else moved.set(home, [...(moved.get(home) ?? []), key]);
  }
  for (const [home, [first = '', ...more]] of moved) {
    const names = [first, ...more].map(quote).join(' and ');
    const message =
      more.length === 0
        ? `expected a known key, got ${names}, which belongs in ${home}`
        : `expected known keys, got ${names}, which belong in ${home}`;
    problems.push({ path: [...path, first], message });
  }
  return problems;
}

/** Returns the hint for a known alias, unless all the unknown keys belong in one other table, whose header is probably missing. */
function adviceFor(
  path: KeyPath,
  key: string,
  all: readonly string[],
  { known, isTable }: Surroundings,
): string | undefined {
  if (path.length === 0 && !isTable([key])) return undefined;
  const isMoved =
    all.length > 1 && known.values().some(({ keys }) => all.every((each) => keys.includes(each)));
  return isMoved ? undefined : adviceForKey(tableName(path), key);
}

/** Returns the headers of the tables that accept the key, if it looks misplaced rather than misspelt. */
function homeOf(
  path: KeyPath,
  key: string,
  all: readonly string[],
  surroundings: Surroundings,
): string | undefined {
  const { known, isTable } = surroundings;
  const isTableOfRoot = path.length === 0 && isTable([key]);
  const siblings = known.get(tableName(path))?.keys ?? [];
  if (isTableOfRoot || (path.length > 0 && nearest(key, siblings) !== undefined)) return undefined;
  const homes = [...known].filter(([name, { keys }]) => name !== '' && keys.includes(key));
  // Prefer tables that have all the unknown keys: only [[pool]] has both `name` and `addresses`.
  const common = homes.filter(([, { keys }]) => all.every((each) => keys.includes(each)));
  const headers = (common.length > 0 ? common : homes).map(([, { header }]) => header);
  const sorted = headers.toSorted((left, right) => Number(isList(left)) - Number(isList(right)));
  return sorted.length === 0 ? undefined : sorted.join(' or ');
}

function isList(header: string): boolean {
  return header.startsWith('[[');
}

/** Names the key's proper table if that table's header is commented out above the key. */
export function commentedHome(
  path: KeyPath,
  key: string,
  { known, commentedAbove }: Surroundings,
): string | undefined {
  for (const { table, line } of commentedAbove([...path, key])) {
    const home = known.get(table);
    if (home?.keys.includes(key) || (home?.isOpen && key.includes('/')))
      return `${home.header}, whose line ${line} is still a comment`;
  }
  return undefined;
}

function misspelt(path: KeyPath, key: string, { known, isTable }: Surroundings): string {
  const siblings = known.get(tableName(path))?.keys ?? [];
  const isTableName = path.length === 0 && isTable([key]);
  const got = `expected a known key, got ${quote(key)}`;
  if (path.length > 0 || isTableName) {
    const near = nearest(key, siblings);
    if (near !== undefined)
      return `${got}; did you mean ${known.get(tableName([...path, near]))?.header ?? quote(near)}?`;
    // The key may name a nested table without its parent, as in `[[peer]]`, or a table written as a key of another table.
    const table = [...known].find(([name]) => name.slice(name.lastIndexOf('.') + 1) === key);
    if (table !== undefined) return `${got}; did you mean ${table[1].header}?`;
  } else {
    for (const [name, { header, keys }] of known) {
      const near = name === '' ? undefined : nearest(key, keys);
      if (near !== undefined) return `${got}; did you mean ${quote(near)}, which belongs in ${header}?`;
    }
  }
  const what = path.length === 0 ? 'a known table' : 'a known key';
  return `expected ${what} (${siblings.join(', ')}), got ${quote(key)}`;
}

/** Returns the dotted table name of a path without list indexes, such as `bgp.peer`. */
export function tableName(path: KeyPath): string {
  return path.filter((part) => typeof part === 'string').join('.');
}

/** Exceeds the longest comment block in the packaged configuration file. */
const LINES_SEARCHED = 200;

/** Returns the commented-out headers between a line (1-based) and the nearest real header above it. */
export function commentedHeadersAbove(lines: readonly string[], line: number): readonly CommentedHeader[] {
  const found: CommentedHeader[] = [];
  for (let at = line - 1; at > 0 && at > line - LINES_SEARCHED; at--) {
    const text = lines[at - 1] ?? '';
    if (/^\s*\[/.test(text)) break;
    const header = /^\s*#\s*\[{1,2}([\w.]{1,64})\]{1,2}\s*(?:#.*)?$/.exec(text);
    if (header?.[1] !== undefined) found.push({ table: header[1], line: at });
  }
  return found;
}
