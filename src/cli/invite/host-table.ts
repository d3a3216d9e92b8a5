/** Keeps the `[host]` table out of the configuration that `lbctl invite` copies, because each host needs its own names. Pure. */

import { hasNoValues } from '../../config/config-map.ts';
import { withoutEmptyTables } from '../../config/toml/empty-tables.ts';
import { parseToml, type TomlTable } from '../../config/toml/syntax.ts';
import { toToml } from '../render/render-config.ts';

const TABLE_HEADER = /^\s*\[/;
const HOST_HEADER = /^\s*\[\s*host\s*\]/;
const HOST_KEY = /^\s*host\s*[.=]/;
const BLANK_OR_COMMENT = /^\s*(?:#.*)?$/;

/** Removes the keys of `[host]` from TOML text. Returns undefined if they cannot be removed line by line. */
export function withoutHost(text: string): string | undefined {
  let currentTable: 'root' | 'host' | 'other' = 'root';
  const keptLines = text.split('\n').filter((line) => {
    if (TABLE_HEADER.test(line)) currentTable = HOST_HEADER.test(line) ? 'host' : 'other';
    else if (currentTable === 'host') return BLANK_OR_COMMENT.test(line);
    else if (currentTable === 'root') return !HOST_KEY.test(line);
    return true;
  });
  const stripped = keptLines.join('\n');
  const document = tablesOf(stripped);
  const { host = {} } = document ?? {};
  return document !== undefined && hasNoValues(host) ? stripped : undefined;
}

/** Extracts a configuration's `[host]` table as text to append to another one; empty if it has none. */
export function hostTable(text: string): string {
  const { host = {} } = tablesOf(text) ?? {};
  if (hasNoValues(host)) return '';
  const keys = Object.entries(host as Readonly<Record<string, string>>);
  return `\n[host]\n${keys.map(([key, value]) => `${key} = ${toToml(value)}\n`).join('')}`;
}

/** True if the configuration sets nothing outside `[host]`, like the packaged file. */
export function isDefaultConfig(text: string): boolean {
  const { host: _, ...otherTables } = tablesOf(text) ?? { broken: true };
  return hasNoValues(otherTables);
}

/** Parses a configuration file as lbd does. Undefined if it is not valid TOML. */
export function tablesOf(text: string): TomlTable | undefined {
  const parsed = parseToml(withoutEmptyTables(text));
  return parsed.ok ? parsed.value : undefined;
}
