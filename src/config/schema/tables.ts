import type { core } from 'zod/mini';
import type { KeyPath } from '../problem.ts';
import { configSchema } from './schema.ts';

export type ConfigTable = {
  /** The table's name in parts: `['gossip', 'timing']` for [gossip.timing]. */
  readonly path: readonly string[];
  /** Whether this is an array of tables, such as [[pool]]. */
  readonly isList: boolean;
  /** The table's keys, without nested tables, which are listed separately. */
  readonly keys: readonly string[];
  /** Whether the user chooses the keys, as in [pool.reserve]. `keys` is then empty. */
  readonly hasFreeKeys: boolean;
};

/** Every table in the order of the schema, each before its nested tables. */
export function configTables(): readonly ConfigTable[] {
  return Object.entries(configSchema().shape).flatMap(([name, schema]) => tablesOf([name], schema));
}

function tablesOf(path: readonly string[], schema: core.$ZodType): readonly ConfigTable[] {
  const inner = unwrapped(schema);
  const isList = inner.def.type === 'array';
  const hasFreeKeys = inner.def.type === 'record';
  const shape = shapeOf(isList ? unwrapped(inner.def.element) : inner) ?? {};
  const entries = Object.entries(shape);
  const keys = entries.flatMap(([key, value]) => (isTable(value) ? [] : [key]));
  return [
    { path, isList, keys, hasFreeKeys },
    ...entries.flatMap(([key, value]) => (isTable(value) ? tablesOf([...path, key], value) : [])),
  ];
}

/** Whether the key is a table, or a list of them such as [[bgp.peer]]. */
function isTable(schema: core.$ZodType): boolean {
  const inner = unwrapped(schema);
  return shapeOf(inner.def.type === 'array' ? unwrapped(inner.def.element) : inner) !== undefined;
}

/** Returns the zod schema of the configuration value at `path`; undefined if there is no such key. */
export function schemaAt(path: KeyPath): core.$ZodType | undefined {
  let schema: core.$ZodType | undefined = configSchema();
  for (const part of path) {
    if (schema === undefined) return undefined;
    const { def } = unwrapped(schema);
    if (typeof part === 'number') schema = arrayDefOf(def)?.element;
    else schema = def.type === 'record' ? def.valueType : def.shape?.[part];
  }
  return schema;
}

/** Returns the zod definition of the array that a key accepts, also within a union such as "a string or a list of strings". */
function arrayDefOf(def: UnwrappedSchema['def']): UnwrappedSchema['def'] | undefined {
  if (def.type === 'union') return def.options?.map((option) => unwrapped(option).def).find(arrayDefOf);
  return def.type === 'array' ? def : undefined;
}

/** A zod schema without its optional or default wrapper, typed with only the fields that lead to nested schemas. */
type UnwrappedSchema = {
  readonly def: {
    readonly type: string;
    readonly element: core.$ZodType;
    readonly valueType: core.$ZodType;
    readonly shape?: Readonly<Record<string, core.$ZodType>>;
    readonly options?: readonly core.$ZodType[];
  };
};

/** Returns the schema inside zod's `optional()` and default wrappers. */
function unwrapped(schema: core.$ZodType): UnwrappedSchema {
  const { def } = schema._zod;
  if ('innerType' in def) return unwrapped(def.innerType as core.$ZodType);
  return { def: def as unknown as UnwrappedSchema['def'] };
}

function shapeOf({ def }: UnwrappedSchema): UnwrappedSchema['def']['shape'] {
  return def.type === 'record' ? {} : def.shape;
}
