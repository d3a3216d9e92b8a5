/** What `lbctl setup` writes only on a host that has never been configured: a short file, and a log of sentences. */

import { hasNoValues } from '../../config/config-map.ts';
import type { Config } from '../../config/types.ts';
import { tablesOf } from '../invite/host-table.ts';

/** The packages' copy of the /etc/lbd.toml that they install. */
export const EXAMPLE_FILE = '/usr/share/lbd/lbd.toml';

/** Takes the place of the example's comments. */
export const HEADER = `#:schema file:///usr/share/lbd/lbd.schema.json
# For all keys, see "man lbd.toml" or the example ${EXAMPLE_FILE}.
# After a change, run "lbctl check" and "lbctl reload".
`;

/** The default is JSON, on which the log collectors of existing hosts may rely. */
export const LOG_TABLE = '[log]\nformat = "text"\n';

export function hasNoVips({ pools, addresses, kubernetes }: Config): boolean {
  return pools.length === 0 && addresses === undefined && kubernetes.configMap === undefined;
}

/** Whether TOML text sets a key of `[log]`. Setup then leaves logging as the operator has configured it. */
export function configuresLog(text: string): boolean {
  const { log = {} } = tablesOf(text) ?? {};
  return !hasNoValues(log);
}

/** Appends tables to TOML text, after an empty line. */
export function withTables(text: string, tables: string): string {
  const separator = text === '' ? '' : text.endsWith('\n') ? '\n' : '\n\n';
  return `${text}${separator}${tables}`;
}
