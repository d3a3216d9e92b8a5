import * as z from 'zod/mini';
import { PASSWORD_COPY_PREFIX, SECRET_COPIES_DIRECTORY } from './defaults.ts';
import { type KeyPath, quote } from './problem.ts';
import { schemaAt } from './schema/tables.ts';
import type { Locator } from './toml/locate.ts';
import type { MergedDocument } from './toml/merge.ts';
import type { TomlTable } from './toml/syntax.ts';

/**
 * The tables allowed in the shared ConfigMap (`kubernetes.config_map`). Each host's own files override it. Other tables, and keys
 * that name files, are rejected, so that editing the ConfigMap gives no access to a host's secrets.
 */
export const CONFIG_MAP_TABLES = ['pool', 'address', 'local', 'virtual', 'egress', 'bgp'] as const;
const ALLOWED_TABLES: ReadonlySet<string> = new Set(CONFIG_MAP_TABLES);
export const CONFIG_MAP_PREFIX = 'ConfigMap ';
const ALLOWED_TABLES_MESSAGE =
  'expected only [[pool]], [[address]], [local], [virtual], [egress] and [bgp] in a ConfigMap';

/** Matches keys whose value is a path on the host. */
const FILE_KEY = /(?:^|_)(?:file|directory|path|socket|kubeconfig)$/;
/** The only paths that a ConfigMap may name: the BGP passwords that the chart has copied from Secrets for the ConfigMap's peers. */
const PASSWORD_COPY = new RegExp(`^${SECRET_COPIES_DIRECTORY}/${PASSWORD_COPY_PREFIX}[-.a-z0-9]+$`);

/** The label that messages use instead of a file name for the ConfigMap `namespace/name`. */
export function configMapTitle(name: string): string {
  return `${CONFIG_MAP_PREFIX}${name}`;
}

export type KeyProblem = { readonly path: KeyPath; readonly message: string };

/** Finds tables and keys that a ConfigMap must not contain. Skips unknown tables, which the schema reports as misspelt. */
export function forbiddenKeys(
  document: TomlTable,
  isKnownTable: (table: string) => boolean,
): readonly KeyProblem[] {
  if (hasNoValues(document))
    return [{ path: [], message: 'expected at least one table such as [[pool]], got none' }];
  return Object.entries(document).flatMap(([name, content]) => {
    if (ALLOWED_TABLES.has(name)) return fileKeys(content, [name]);
    const message = `${ALLOWED_TABLES_MESSAGE}, got ${name}; it belongs in the files of each host`;
    return isKnownTable(name) ? [{ path: [name], message }] : [];
  });
}

/** Finds ConfigMap values that are valid for only one host, such as a router ID. */
export function hostSpecificKeys(document: TomlTable): readonly KeyProblem[] {
  const { router_id: routerId, peer } = (document['bgp'] ?? {}) as TomlTable;
  const problems: KeyProblem[] = [];
  if (routerId !== undefined) {
    const message =
      'expected no router ID in a ConfigMap, because all hosts would share it: remove it, or set it in the files of each host';
    problems.push({ path: ['bgp', 'router_id'], message });
  }
  for (const [index, table] of (Array.isArray(peer) ? peer : []).entries()) {
    const { source, hosts = [], node_selector: selector = [] } = (table ?? {}) as TomlTable;
    const isForAllHosts = [hosts, selector].flat().length === 0;
    if (!isForAllHosts || typeof source !== 'string' || !/^[^/]+$|\..*\/32$|\/128$/.test(source)) continue;
    const message = `expected a source that every host has, got ${quote(source)}: write the prefix of its subnet, or set hosts`;
    problems.push({ path: ['bgp', 'peer', index, 'source'], message });
  }
  return problems;
}

/** True if a table contains no values at any depth, for example only an empty `[[pool]]`. */
export function hasNoValues(value: unknown): boolean {
  return typeof value === 'object' && value !== null && Object.values(value).every(hasNoValues);
}

function fileKeys(value: unknown, path: KeyPath): readonly KeyProblem[] {
  // The keys of `[pool.node_interfaces]` are names of Nodes, such as "directory".
  if (typeof value !== 'object' || value === null || path.at(-1) === 'node_interfaces') return [];
  return Object.entries(value).flatMap(([key, inner]) => {
    const keyPath = [...path, Array.isArray(value) ? Number(key) : key];
    if (Array.isArray(value) || !FILE_KEY.test(key)) return fileKeys(inner, keyPath);
    if (key === 'password_file' && typeof inner === 'string' && PASSWORD_COPY.test(inner)) return [];
    const message = `expected no file paths in a ConfigMap, got ${key}; move the whole table to the files of each host`;
    return [{ path: keyPath, message }];
  });
}

/** Removes the tables that a ConfigMap must not contain, so that later checks do not report them a second time. */
export function onlyAllowedTables(document: TomlTable, isKnownTable: (table: string) => boolean): TomlTable {
  const allowed = Object.entries(document).filter(
    ([name]) => ALLOWED_TABLES.has(name) || !isKnownTable(name),
  );
  return Object.fromEntries(allowed);
}

/** Serialises a table such as a `[[pool]]`, with its defaults. Used to detect a table that is in both the ConfigMap and a file. */
export function identityOf(list: KeyPath, element: TomlTable): string {
  const schema = schemaAt([...list, 0]);
  const parsed = schema && z.safeParse(schema, element);
  return JSON.stringify(parsed?.success === true ? parsed.data : element);
}

/** Finds the ConfigMap values that this host's files override. */
export function overriddenValues(
  { document, locate }: { readonly document: TomlTable; readonly locate: Locator },
  merged: MergedDocument,
): readonly { readonly path: KeyPath; readonly line: number | undefined }[] {
  const overridden: { readonly path: KeyPath; readonly line: number | undefined }[] = [];
  const visit = (table: object, actual: unknown, path: KeyPath): void => {
    for (const [key, value] of Object.entries(table)) {
      const keyPath = [...path, key];
      const mergedValue =
        typeof actual === 'object' && actual !== null ? Reflect.get(actual, key) : undefined;
      const isTable = typeof value === 'object' && value !== null && !Array.isArray(value);
      if (isTable) visit(value, mergedValue, keyPath);
      else if (merged.originOf(keyPath).layer > 0 && JSON.stringify(value) !== JSON.stringify(mergedValue))
        overridden.push({ path: keyPath, line: locate(keyPath) });
    }
  };
  visit(document, merged.document, []);
  return overridden;
}
