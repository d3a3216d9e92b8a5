import type { KeyPath } from '../problem.ts';
import type { Locator } from './locate.ts';
import type { TomlTable } from './syntax.ts';

/**
 * Merges the main file and its drop-ins into one configuration and records where each value was written. Later files take
 * precedence: tables merge key by key, arrays of tables such as [[pool]] are appended, and any other value replaces the
 * earlier one.
 */

/** One parsed configuration file. */
export type Layer = {
  readonly file: string;
  readonly document: TomlTable;
  readonly locate: Locator;
  /** Set only on the first layer: maps equal list elements to the same string, so that later files can repeat them without duplicates. */
  readonly identityOf?: (list: KeyPath, element: TomlTable) => string;
};

export type MergedDocument = {
  readonly document: TomlTable;
  /** Returns where a merged value was written, or for a missing value the nearest enclosing table or array. */
  readonly originOf: (path: KeyPath) => Origin;
};

export type Origin = {
  /** The index of the file among the layers. */
  readonly layer: number;
  readonly file: string;
  /** 1-based; undefined for the root, which has no position. */
  readonly line: number | undefined;
  /** The path within the source file. The first `[[pool]]` of a drop-in is `pool[0]`, whatever its merged index. */
  readonly path: KeyPath;
};

/** Nested tables are merged down to this depth, far deeper than the schema goes. Deeper ones are replaced as a whole. */
const MERGE_DEPTH = 8;

/** Merges the layers in order, without modifying them. `layers` must contain at least the main file. */
export function mergeLayers(layers: readonly Layer[]): MergedDocument {
  const [first] = layers;
  if (first === undefined) return { document: {}, originOf: () => NOWHERE };
  let root: Merged = { value: first.document, source: { kind: 'whole', layer: 0, path: [] } };
  for (const [layer, { document }] of layers.entries()) {
    if (layer > 0) root = mergeTable(root, document, { layer, path: [] }, { depth: MERGE_DEPTH, ...first });
  }
  const { value, source } = root;
  return { document: value as TomlTable, originOf: (path) => originOf(path, source, layers) };
}

const NOWHERE: Origin = { layer: 0, file: '', line: undefined, path: [] };

type Spot = { readonly layer: number; readonly path: KeyPath };

/** The origin of a value. Children are listed only for a value that was merged from several files. */
type Source = Spot &
  (
    | { readonly kind: 'whole' }
    | { readonly kind: 'table'; readonly keys: ReadonlyMap<string, Source> }
    | { readonly kind: 'array'; readonly items: readonly Source[] }
  );

type Merged = { readonly value: unknown; readonly source: Source };

type Rules = Pick<Layer, 'identityOf'> & { readonly depth: number };

function mergeTable(base: Merged, over: TomlTable, spot: Spot, rules: Rules): Merged {
  // Use no prototype, because a key may be named `__proto__`.
  const value: Record<string, unknown> = Object.assign(Object.create(null), base.value);
  const keys = new Map<string, Source>();
  for (const key of Object.keys(value)) keys.set(key, child(base.source, key));
  for (const [key, given] of Object.entries(over)) {
    const there = keys.get(key);
    const at = { layer: spot.layer, path: [...spot.path, key] };
    const before: Merged | undefined = there && { value: value[key], source: there };
    const merged = mergeValue(before, given, at, { ...rules, depth: rules.depth - 1 });
    value[key] = merged.value;
    keys.set(key, merged.source);
  }
  const { layer, path } = base.source;
  return { value, source: { kind: 'table', layer, path, keys } };
}

function mergeValue(before: Merged | undefined, given: unknown, at: Spot, rules: Rules): Merged {
  if (before !== undefined && rules.depth > 0) {
    if (isTable(before.value) && isTable(given)) return mergeTable(before, given, at, rules);
    if (isArrayOfTables(before.value) && isArrayOfTables(given)) {
      return append(before, before.value, given, at, rules);
    }
  }
  return { value: given, source: { kind: 'whole', ...at } };
}

function append(
  { source }: Merged,
  before: readonly TomlTable[],
  given: readonly TomlTable[],
  at: Spot,
  { identityOf }: Rules,
): Merged {
  const known = before.map((_, index) => child(source, index));
  // `identityOf` is slow, so compare only elements whose names can be equal. A missing name may equal the default.
  const names = new Set(given.map((value) => value['name']));
  const mayRepeat = ({ name }: TomlTable) => name === undefined || names.has(name) || names.has(undefined);
  const candidates = before.filter((one, index) => known[index]?.layer === 0 && mayRepeat(one));
  const repeatable = identityOf && new Set(candidates.map((one) => identityOf(at.path, one)));
  const added = given.flatMap((value, index) => {
    if (identityOf && candidates.length > 0 && repeatable?.has(identityOf(at.path, value))) return [];
    const own: Source = { kind: 'whole', layer: at.layer, path: [...at.path, index] };
    return [{ value, own }];
  });
  const { layer, path } = source;
  const items = [...known, ...added.map(({ own }) => own)];
  return {
    value: [...before, ...added.map(({ value }) => value)],
    source: { kind: 'array', layer, path, items },
  };
}

function child(source: Source, part: string | number): Source {
  const known =
    source.kind === 'table' && typeof part === 'string'
      ? source.keys.get(part)
      : source.kind === 'array' && typeof part === 'number'
        ? source.items[part]
        : undefined;
  return known ?? { kind: 'whole', layer: source.layer, path: [...source.path, part] };
}

function originOf(path: KeyPath, root: Source, layers: readonly Layer[]): Origin {
  let source = root;
  for (const part of path) source = child(source, part);
  const layer = layers[source.layer];
  if (layer === undefined) return NOWHERE;
  return {
    layer: source.layer,
    file: layer.file,
    // Lazy, because finding the line parses the file again and few callers need it.
    get line() {
      return layer.locate(source.path);
    },
    path: source.path,
  };
}

function isTable(value: unknown): value is TomlTable {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function isArrayOfTables(value: unknown): value is readonly TomlTable[] {
  return Array.isArray(value) && value.length > 0 && value.every(isTable);
}
