/** Hints for the wrong keys that users are likely to write in the chart's values. */

import { KEY_ALIASES } from '../../src/config/toml/aliases.ts';
import type { Schema } from './json-schema.ts';

type Row = readonly [names: string, hint: string];

const POOLS: Row = ['pool pools', 'did you mean config.pool?'];
const PEERS: Row = ['peer peers', 'did you mean config.bgp.peer?'];

const CHART_HINTS: Readonly<Record<string, readonly Row[]>> = {
  '': [POOLS, PEERS, ['bgp', 'did you mean config.bgp?']],
  config: [POOLS, PEERS],
  'config.bgp.peer': [useSecret('password', 'the password')],
  'config.ipam': [useSecret('token', 'the token'), useSecret('ca', 'the certificates')],
  'config.gossip': [['key key_file', 'put the key in a Secret, and set existingSecret']],
};

/** lbd's hints that recommend these keys do not apply, because the chart does not offer the keys. */
const NOT_OFFERED = /_file|kubeconfig|lease_namespace/;

/** The hint for each wrong key of the map at `path`, such as `config.bgp.peer`, which has the keys of `properties`. */
export function keyHints(path: string, properties: Readonly<Record<string, Schema>>): Record<string, string> {
  const spellings = Object.entries(properties).map(
    ([key, { type }]): Row => [type === 'array' ? `${key} ${plural(key)}` : key, `did you mean "${key}"?`],
  );
  // A later row wins.
  const rows = [...aliases(path), ...spellings, ...(CHART_HINTS[path] ?? [])];
  return Object.fromEntries(
    rows.flatMap(([names, hint]) =>
      `${names} ${camelCase(names)}`
        .split(' ')
        .filter((name) => !(name in properties))
        .map((name) => [name, hint]),
    ),
  );
}

/** lbd's hints for the names that other tools use, with their TOML rewritten as values. */
function aliases(path: string): readonly Row[] {
  const [root, ...table] = path.split('.');
  if (root !== 'config') return [];
  return (KEY_ALIASES[table.join('.')] ?? [])
    .filter(([, hint]) => !NOT_OFFERED.test(hint))
    .map(([names, hint]) => [names, hint.replaceAll(/\[+([\w.]+)\]+/g, 'config.$1').replaceAll(' = ', ': ')]);
}

function useSecret(key: string, content: string): Row {
  return [
    `${key} ${key}_file ${key}_secret`,
    `put ${content} in a Secret, and set ${key}_secret: {name: NAME}`,
  ];
}

function plural(key: string): string {
  return key.endsWith('ss') ? `${key}es` : key.replace(/s?$/, 's');
}

function camelCase(text: string): string {
  return text.replaceAll(/_(.)/g, (_, letter: string) => letter.toUpperCase());
}
