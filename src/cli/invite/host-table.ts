import { withoutEmptyTables } from '../../config/toml/empty-tables.ts';
import { withShippedPool } from '../../config/toml/shipped-pool.ts';
import { parseToml, type TomlTable } from '../../config/toml/syntax.ts';
import { toToml } from '../render/render-config.ts';

/** The table [host] has the names of one host, so it is never copied. host-values.ts adapts its addresses. Pure. */

const HEADER = /^\s*\[/;
const HOST_HEADER = /^\s*\[\s*host\s*\]/;
const HOST_KEY = /^\s*host\s*[.=]/;
const REMARK = /^\s*(?:#.*)?$/;

/** The text without the keys of [host]; undefined when it cannot be told which lines they are on. */
export function withoutHost(text: string): string | undefined {
  let table: 'root' | 'host' | 'other' = 'root';
  const kept = text.split('\n').filter((line) => {
    if (HEADER.test(line)) table = HOST_HEADER.test(line) ? 'host' : 'other';
    else if (table === 'host') return REMARK.test(line);
    else if (table === 'root') return !HOST_KEY.test(line);
    return true;
  });
  const rest = kept.join('\n');
  const document = tablesOf(rest);
  return document !== undefined && isEmpty(document['host']) ? rest : undefined;
}

/** The table [host] of a configuration, to be appended to another one; empty when it has none. */
export function hostTable(text: string): string {
  const host = tablesOf(text)?.['host'];
  if (isEmpty(host)) return '';
  const keys = Object.entries(host as Readonly<Record<string, string>>);
  return `\n[host]\n${keys.map(([key, value]) => `${key} = ${toToml(value)}\n`).join('')}`;
}

/** Whether the configuration sets nothing but the names of this host, as the shipped one. */
export function isUntouched(text: string): boolean {
  const { host: _, ...rest } = tablesOf(text) ?? { broken: true };
  return isEmpty(rest);
}

function tablesOf(text: string): TomlTable | undefined {
  const parsed = parseToml(withoutEmptyTables(withShippedPool(text)));
  return parsed.ok ? parsed.value : undefined;
}

/** Whether a value has only tables without keys. */
function isEmpty(value: unknown): boolean {
  if (value === undefined) return true;
  return typeof value === 'object' && value !== null && Object.values(value).every(isEmpty);
}
