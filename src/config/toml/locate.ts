import parser from 'toml/lib/parser.js';
import { formatKey, type KeyPath } from '../problem.ts';

/** Finds the 1-based line of a key, or of the nearest enclosing table or array if the document lacks the key. */
export type Locator = (path: KeyPath) => number | undefined;

/** Builds a `Locator` for valid TOML. It uses the syntax tree of the toml package, so positions always match the parser's. */
export function createLocator(text: string): Locator {
  const root = buildTree(parser.parse(text) as readonly TomlNode[]);
  const lineOf = createLineIndex(text);
  return (path) => {
    let position = root;
    for (const part of path) {
      const next = typeof part === 'number' ? position.items[part] : position.keys.get(part);
      if (next === undefined) break;
      position = next;
    }
    return position.offset === undefined ? undefined : lineOf(position.offset);
  };
}

/** A string in a TOML document. The offsets `start` and `end` include the quotes. */
export type StringValue = {
  readonly path: KeyPath;
  readonly value: string;
  readonly start: number;
  readonly end: number;
};

/** Lists a document's strings in source order, trimmed as by `parseToml()`. Returns none if there is a syntax error. */
export function stringValues(text: string): StringValue[] {
  let nodes: readonly TomlNode[];
  try {
    nodes = parser.parse(text) as readonly TomlNode[];
  } catch {
    return [];
  }
  const strings = scalarsOf(buildTree(nodes), []).flatMap(({ path, scalar }) => {
    if (scalar.type !== 'String') return [];
    const literal = /"""(?:\\.|[^\\])*?"{3,5}|'''.*?'{3,5}|"(?:\\.|[^"\\])*"|'[^']*'/sy;
    literal.lastIndex = scalar.offset;
    literal.test(text);
    return { path, value: scalar.value.trim(), start: scalar.offset, end: literal.lastIndex };
  });
  return strings.toSorted((left, right) => left.start - right.start);
}

/** Returns the floats of valid TOML as they are written, by `formatKey()` of their path. Parsed, `1.000` is the same as `1`. */
export function floatLiterals(text: string): ReadonlyMap<string, string> {
  // Most files have no float, and need no second parse.
  if (!/=[ \t]*[-+]?\d[\d_]*[.e]/i.test(text)) return new Map();
  const scalars = scalarsOf(buildTree(parser.parse(text) as readonly TomlNode[]), []);
  const floats = scalars.filter(({ scalar }) => scalar.type === 'Float');
  return new Map(
    floats.map(({ path, scalar: { offset } }) => {
      const [literal = ''] = text.slice(offset, offset + MAX_FLOAT_LENGTH).split(/[^-+\w.]/);
      return [formatKey(path), literal];
    }),
  );
}

const MAX_FLOAT_LENGTH = 80;

function scalarsOf(
  { scalar, keys, items }: KeyPosition,
  path: KeyPath,
): readonly { readonly path: KeyPath; readonly scalar: TomlScalar }[] {
  if (scalar !== undefined) return [{ path, scalar }];
  if (path.length >= MAX_PATH_LENGTH) return [];
  return [...keys, ...items.entries()].flatMap(([part, inner]) => scalarsOf(inner, [...path, part]));
}

/** Far deeper than the schema goes. A dotted key can nest tables deeply enough to overflow the stack. */
const MAX_PATH_LENGTH = 16;

export function lineAndColumn(
  text: string,
  offset: number,
): { readonly line: number; readonly column: number } {
  const line = createLineIndex(text)(offset);
  return { line, column: offset - text.slice(0, offset).lastIndexOf('\n') };
}

/** A node of the toml package's syntax tree, with only the fields needed to find line numbers. Offsets are in UTF-16 units. */
type TomlNode =
  | { readonly type: 'ObjectPath' | 'ArrayPath'; readonly value: readonly string[]; readonly offset: number }
  | TomlAssignment
  | { readonly type: 'Comment' };

type TomlAssignment = {
  readonly type: 'Assign' | 'InlineTableValue';
  readonly key: string | readonly string[];
  readonly value: TomlValue;
  readonly offset: number;
};

type TomlValue =
  | { readonly type: 'Array'; readonly value: readonly TomlValue[]; readonly offset: number }
  | { readonly type: 'InlineTable'; readonly value: readonly TomlAssignment[]; readonly offset: number }
  | TomlScalar;

type TomlScalar =
  | { readonly type: 'String'; readonly value: string; readonly offset: number }
  | { readonly type: 'Integer' | 'Float' | 'Boolean'; readonly offset: number };

type KeyPosition = {
  /** Where the key or table starts in the text; undefined for the document's root. */
  readonly offset: number | undefined;
  readonly keys: Map<string, KeyPosition>;
  readonly items: KeyPosition[];
  scalar?: TomlScalar;
};

function newPosition(offset: number | undefined): KeyPosition {
  return { offset, keys: new Map(), items: [] };
}

function buildTree(nodes: readonly TomlNode[]): KeyPosition {
  const root = newPosition(undefined);
  let table = root;
  for (const node of nodes) {
    if (node.type === 'ObjectPath') table = findOrCreateTable(root, node.value, node.offset);
    if (node.type === 'ArrayPath') {
      const array = childOf(
        findOrCreateTable(root, node.value.slice(0, -1), node.offset),
        node.value.at(-1) ?? '',
        node.offset,
      );
      table = newPosition(node.offset);
      array.items.push(table);
    }
    if (node.type === 'Assign') assign(table, node.key, node.value, node.offset);
  }
  return root;
}

function assign(table: KeyPosition, key: string | readonly string[], value: TomlValue, offset: number): void {
  const path = typeof key === 'string' ? [key] : key;
  const parent = findOrCreateTable(table, path.slice(0, -1), offset);
  const target = newPosition(offset);
  parent.keys.set(path.at(-1) ?? '', target);
  addValuePositions(target, value);
}

function addValuePositions(target: KeyPosition, value: TomlValue): void {
  if (value.type === 'String' || value.type === 'Float') target.scalar = value;
  if (value.type === 'Array') {
    for (const element of value.value) {
      const item = newPosition(element.offset);
      target.items.push(item);
      addValuePositions(item, element);
    }
  }
  if (value.type === 'InlineTable') {
    for (const entry of value.value) {
      if (entry.type === 'InlineTableValue') assign(target, entry.key, entry.value, entry.offset);
    }
  }
}

/** Returns the node at a dotted key path, creating missing tables. As in TOML, the name of an array of tables means its last element. */
function findOrCreateTable(from: KeyPosition, path: readonly string[], offset: number): KeyPosition {
  let table = from;
  for (const key of path) {
    const next = childOf(table, key, offset);
    table = next.items.at(-1) ?? next;
  }
  return table;
}

function childOf(table: KeyPosition, key: string, offset: number): KeyPosition {
  const existing = table.keys.get(key);
  if (existing !== undefined) return existing;
  const created = newPosition(offset);
  table.keys.set(key, created);
  return created;
}

function createLineIndex(text: string): (offset: number) => number {
  const lineStarts = [0];
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) lineStarts.push(at + 1);
  return (offset) => {
    let [low, high] = [0, lineStarts.length - 1];
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if ((lineStarts[middle] ?? 0) <= offset) low = middle;
      else high = middle - 1;
    }
    return low + 1;
  };
}
