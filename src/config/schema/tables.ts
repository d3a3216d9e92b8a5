import type { core } from 'zod/mini';
import type { KeyPath } from '../problem.ts';
import { configSchema } from './schema.ts';

/** One table of lbd.toml. */
export type ConfigTable = {
  /** The table's name in parts: `['gossip', 'timing']` for [gossip.timing]. */
  readonly path: readonly string[];
  /** Whether this is an array of tables, such as [[pool]]. */
  readonly isList: boolean;
  /** The table's keys, without nested tables, which are listed separately. */
  readonly keys: readonly string[];
  /** Whether the user chooses the keys, as in [pool.reserve]. `keys` is then empty. */
  readonly isOpen: boolean;
};

/** Every table in the order of the schema, each before its nested tables. */
export function configTables(): readonly ConfigTable[] {
  return Object.entries(configSchema().shape).flatMap(([name, schema]) => tablesOf([name], schema));
}

function tablesOf(path: readonly string[], schema: core.$ZodType): readonly ConfigTable[] {
  const bare = unwrapped(schema);
  const isList = bare.def.type === 'array';
  const isOpen = bare.def.type === 'record';
  const shape = shapeOf(isList ? unwrapped(bare.def.element) : bare) ?? {};
  const entries = Object.entries(shape);
  const keys = entries.flatMap(([key, value]) => (isTable(value) ? [] : [key]));
  return [
    { path, isList, keys, isOpen },
    ...entries.flatMap(([key, value]) => (isTable(value) ? tablesOf([...path, key], value) : [])),
  ];
}

/** Whether the key is a table, or a list of them such as [[bgp.peer]]. */
function isTable(schema: core.$ZodType): boolean {
  const bare = unwrapped(schema);
  return shapeOf(bare.def.type === 'array' ? unwrapped(bare.def.element) : bare) !== undefined;
}

/** The schema of the value at a path; undefined where the schema has none. */
export function schemaAt(path: KeyPath): core.$ZodType | undefined {
  let schema: core.$ZodType | undefined = configSchema();
  for (const part of path) {
    if (schema === undefined) return undefined;
    const { def } = unwrapped(schema);
    if (typeof part === 'number') schema = listIn(def)?.element;
    else schema = def.type === 'record' ? def.valueType : def.shape?.[part];
  }
  return schema;
}

/** The array definition of a key, even if it also accepts a single value. */
function listIn(def: Bare['def']): Bare['def'] | undefined {
  if (def.type === 'union') return def.options?.map((option) => unwrapped(option).def).find(listIn);
  return def.type === 'array' ? def : undefined;
}

/** The fields of a zod definition that describe nesting. */
type Bare = {
  readonly def: {
    readonly type: string;
    readonly element: core.$ZodType;
    readonly valueType: core.$ZodType;
    readonly shape?: Readonly<Record<string, core.$ZodType>>;
    /** The alternatives of a union. */
    readonly options?: readonly core.$ZodType[];
  };
};

/** Removes the wrappers for defaults and optional values. */
function unwrapped(schema: core.$ZodType): Bare {
  const { def } = schema._zod;
  if ('innerType' in def) return unwrapped(def.innerType as core.$ZodType);
  return { def: def as unknown as Bare['def'] };
}

function shapeOf({ def }: Bare): Bare['def']['shape'] {
  return def.type === 'record' ? {} : def.shape;
}
