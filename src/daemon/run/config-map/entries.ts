/** Messages about the ConfigMap's data entries, of which lbd reads only `lbd.toml`. Shared by the daemon and the CLI. */

import { quote } from '../../../config/problem.ts';
import { CONFIG_KEY } from '../../../kube/objects.ts';

/** The error for a ConfigMap without `lbd.toml`. `others` lists the entries that it has instead. */
export function missingEntryText(others: readonly { readonly name: string }[]): string {
  const expected = `expected an entry "${CONFIG_KEY}" in its data`;
  if (others.length === 0) return `${expected}, got none`;
  const remedy = others.length === 1 ? 'rename it' : 'merge them into one entry with that name';
  return `${expected}, got ${others.map(({ name }) => quote(name)).join(', ')}; ${remedy}`;
}
