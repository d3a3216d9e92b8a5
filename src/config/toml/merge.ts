/**
 * Merges the main file and its drop-ins into one configuration and records where each value was written. Later files take
 * precedence: tables merge key by key, arrays of tables such as [[pool]] are appended, and any other value replaces the
 * earlier one.
 */

import type { KeyPath } from '../problem.ts';
import type { Locator } from './locate.ts';
import type { TomlTable } from './syntax.ts';

export type ConfigLayer = {
  readonly file: string;
  readonly document: TomlTable;
  readonly locate: Locator;
  /** The result of `floatLiterals()` for the file. */
  readonly floats?: ReadonlyMap<string, string>;
  /** Serialises a table such as a `[[pool]]`, to detect duplicates. Set only for the ConfigMap: a file's copy of its table is skipped. */
  readonly identityOf?: (list: KeyPath, element: TomlTable) => string;
};

export type MergedDocument = {
  readonly document: TomlTable;
  /** Returns the file and line of a merged value. An unset value gets the position of its enclosing table or array. */
  readonly originOf: (path: KeyPath) => Origin;
};

export type Origin = {
  /** The file's position in the merge order, from 0. */
  readonly layer: number;
  readonly file: string;
  /** The 1-based line in the file; undefined for the document's root. */
  readonly line: number | undefined;
  /** The path within the source file. The first `[[pool]]` of a drop-in is `pool[0]`, whatever its merged index. */
  readonly path: KeyPath;
};

/** Nested tables are merged down to this depth, far deeper than the schema goes. Deeper ones are replaced as a whole. */
const MAX_DEPTH = 8;

/** Merges the layers in order, without modifying them. `layers` must contain at least the main file. */
export function mergeLayers(layers: readonly ConfigLayer[]): MergedDocument {
  const [first] = layers;
  if (first === undefined) return { document: {}, originOf: () => UNKNOWN_ORIGIN };
  let root: MergedValue = { value: first.document, source: { kind: 'whole', layer: 0, path: [] } };
  for (const [layer, { document }] of layers.entries()) {
    if (layer > 0) root = mergeTable(root, document, { layer, path: [] }, { depth: MAX_DEPTH, ...first });
  }
  const { value, source } = root;
  return { document: value as TomlTable, originOf: (path) => originOf(path, source, layers) };
}

const UNKNOWN_ORIGIN: Origin = { layer: 0, file: '', line: undefined, path: [] };

type LayerPath = { readonly layer: number; readonly path: KeyPath };

/** Which file a merged value came from. A table or array that several files contributed to also lists the source of each child. */
type ValueSource = LayerPath &
  (
    | { readonly kind: 'whole' }
    | { readonly kind: 'table'; readonly keys: ReadonlyMap<string, ValueSource> }
    | { readonly kind: 'array'; readonly items: readonly ValueSource[] }
  );

type MergedValue = { readonly value: unknown; readonly source: ValueSource };

type MergeOptions = Pick<ConfigLayer, 'identityOf'> & { readonly depth: number };

function mergeTable(
  base: MergedValue,
  overlay: TomlTable,
  location: LayerPath,
  options: MergeOptions,
): MergedValue {
  // Copy the table into an object without a prototype, because a TOML key may be named `__proto__`.
  const value: Record<string, unknown> = Object.assign(Object.create(null), base.value);
  const keys = new Map<string, ValueSource>();
  for (const key of Object.keys(value)) keys.set(key, childSourceOf(base.source, key));
  for (const [key, incoming] of Object.entries(overlay)) {
    const baseSource = keys.get(key);
    const target = { layer: location.layer, path: [...location.path, key] };
    const existing: MergedValue | undefined = baseSource && { value: value[key], source: baseSource };
    const merged = mergeValue(existing, incoming, target, { ...options, depth: options.depth - 1 });
    value[key] = merged.value;
    keys.set(key, merged.source);
  }
  const { layer, path } = base.source;
  return { value, source: { kind: 'table', layer, path, keys } };
}

function mergeValue(
  existing: MergedValue | undefined,
  incoming: unknown,
  target: LayerPath,
  options: MergeOptions,
): MergedValue {
  if (existing !== undefined && options.depth > 0) {
    if (isTable(existing.value) && isTable(incoming)) return mergeTable(existing, incoming, target, options);
    if (isArrayOfTables(existing.value) && isArrayOfTables(incoming))
      return appendTables(existing, existing.value, incoming, target, options);
  }
  return { value: incoming, source: { kind: 'whole', ...target } };
}

function appendTables(
  { source }: MergedValue,
  existing: readonly TomlTable[],
  incoming: readonly TomlTable[],
  target: LayerPath,
  { identityOf }: MergeOptions,
): MergedValue {
  const sources = existing.map((_, index) => childSourceOf(source, index));
  // Comparing tables is slow, so compare only those that may have the same `name`. An absent name may equal the default.
  const names = new Set(incoming.map((value) => value['name']));
  const mayRepeat = ({ name }: TomlTable) => name === undefined || names.has(name) || names.has(undefined);
  const candidates = existing.filter((table, index) => sources[index]?.layer === 0 && mayRepeat(table));
  const identities = identityOf && new Set(candidates.map((table) => identityOf(target.path, table)));
  const added = incoming.flatMap((value, index) => {
    if (identityOf && candidates.length > 0 && identities?.has(identityOf(target.path, value))) return [];
    const origin: ValueSource = { kind: 'whole', layer: target.layer, path: [...target.path, index] };
    return [{ value, origin }];
  });
  const { layer, path } = source;
  const items = [...sources, ...added.map(({ origin }) => origin)];
  return {
    value: [...existing, ...added.map(({ value }) => value)],
    source: { kind: 'array', layer, path, items },
  };
}

function childSourceOf(source: ValueSource, part: string | number): ValueSource {
  const childSource =
    source.kind === 'table' && typeof part === 'string'
      ? source.keys.get(part)
      : source.kind === 'array' && typeof part === 'number'
        ? source.items[part]
        : undefined;
  return childSource ?? { kind: 'whole', layer: source.layer, path: [...source.path, part] };
}

function originOf(path: KeyPath, root: ValueSource, layers: readonly ConfigLayer[]): Origin {
  let source = root;
  for (const part of path) source = childSourceOf(source, part);
  const layer = layers[source.layer];
  if (layer === undefined) return UNKNOWN_ORIGIN;
  return {
    layer: source.layer,
    file: layer.file,
    // Computed on demand, because finding the line number parses the file again and few callers need it.
    get line() {
      return layer.locate(source.path);
    },
    path: source.path,
  };
}

export function isTable(value: unknown): value is TomlTable {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function isArrayOfTables(value: unknown): value is readonly TomlTable[] {
  return Array.isArray(value) && value.length > 0 && value.every(isTable);
}
