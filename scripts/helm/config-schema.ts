/** The schema of the chart's `config`, derived from that of lbd.toml. */

import { CONFIG_MAP_TABLES, forbiddenKeys } from '../../src/config/config-map.ts';
import type { KeyPath } from '../../src/config/problem.ts';
import { configJsonSchema } from '../../src/config/schema/json-schema.ts';
import { type Schema, strict, text } from './json-schema.ts';
import { DNS_LABEL, keyFormat, stringFormat } from './string-formats.ts';

/** The tables that the installer writes to each host. */
const HOST_TABLES = [
  'gossip',
  'metrics',
  'firewall',
  'dead_nodes',
  'ebpf',
  'arp',
  'log',
  'interface',
  'kubernetes',
  'ipam',
];
/** The installer sets these, or the chart's roles depend on their defaults. */
const FIXED_KEYS = [
  'gossip.key_file',
  'ipam.0.token_file',
  'ipam.0.ca_file',
  'kubernetes.kubeconfig',
  'kubernetes.context',
  'kubernetes.lease_namespace',
  'kubernetes.config_map',
];

/** What lbd checks across the keys of a table, or what the installer changes. */
const ADDITIONS: Readonly<Record<string, Schema>> = {
  'pool.0': { required: ['addresses'] },
  'address.0': { anyOf: [{ required: ['v4'] }, { required: ['v6'] }] },
  'local.reply_mark_mask': { type: ['integer', 'string'], minimum: 0, maximum: 0xffff_ffff },
  'virtual.table': { not: { const: 255 } },
  gossip: {
    description: 'The gossip protocol, which elects one owner for each layer 2 VIP and detects failed hosts.',
  },
  'metrics.listen': {
    description:
      'The address and port for GET /metrics, such as "0.0.0.0:7472". Default: port 7472 of the node\'s IP.',
  },
};

/** The chart's replacements for the keys that name a file, by table. */
const SECRET_KEYS: Readonly<Record<string, Record<string, Schema>>> = {
  'bgp.peer.0': { password_secret: secretReference("the session's password", 'password') },
  'ipam.0': {
    token_secret: secretReference('the API token, which NetBox requires', 'token'),
    ca_secret: secretReference("the CA certificates (PEM) that verify the server's certificate", 'ca.crt'),
  },
};

function secretReference(content: string, defaultKey: string): Schema {
  const keys = {
    name: {
      ...text('expected the name of a Secret', String.raw`${DNS_LABEL}(?:\.${DNS_LABEL})*`),
      maxLength: 253,
    },
    key: {
      ...text(`expected the key of an entry in a Secret, such as ${defaultKey}`, String.raw`\.?[-\w][-\w.]*`),
      maxLength: 253,
      default: defaultKey,
    },
    namespace: { ...text('expected the name of a namespace', DNS_LABEL), maxLength: 63 },
  };
  return {
    description: `The Secret with ${content}. Its namespace defaults to the release's.`,
    ...strict(keys, ['name']),
  };
}

export function configValuesSchema(): Schema {
  const { properties = {} } = configJsonSchema() as Schema;
  const tables = [...CONFIG_MAP_TABLES, ...HOST_TABLES];
  return strict(Object.fromEntries(tables.map((name) => [name, convert(properties[name] ?? {}, [name])])));
}

function convert(original: Schema, path: KeyPath): Schema {
  const { anyOf, pattern, ...schema } = original;
  if (anyOf !== undefined) return { ...schema, ...mergeAlternatives(anyOf, path) };
  const { properties, items, propertyNames, additionalProperties } = schema;
  const isFreeText = [schema.type].flat().includes('string') && schema['enum'] === undefined;
  const keys = Object.entries(properties ?? {}).filter(([key]) => isAllowed([...path, key]));
  return {
    ...schema,
    ...(isFreeText && stringFormat(path, pattern)),
    ...(properties && {
      properties: {
        ...Object.fromEntries(keys.map(([key, inner]) => [key, convert(inner, [...path, key])])),
        ...SECRET_KEYS[path.join('.')],
      },
    }),
    ...(items && { items: convert(items, [...path, 0]) }),
    ...(propertyNames && { propertyNames: keyFormat(path, propertyNames.pattern) }),
    ...(additionalProperties && { additionalProperties: convert(additionalProperties, [...path, '*']) }),
    ...ADDITIONS[path.join('.')],
  };
}

/** Helm reports a failure of each alternative, or of the wrong one. These differ in their type, so one schema can express them. */
function mergeAlternatives(alternatives: readonly Schema[], path: KeyPath): Schema {
  if (alternatives.some(({ type }) => type === 'boolean'))
    return { enum: alternatives.flatMap((one) => (one.type === 'boolean' ? [true, false] : [one['const']])) };
  const parts = alternatives.map((one) =>
    one.type === 'number' ? { minimum: one['const'], maximum: one['const'] } : convert(one, path),
  );
  return Object.assign({}, ...parts, { type: alternatives.map(({ type }) => type) });
}

function isAllowed(path: KeyPath): boolean {
  if (HOST_TABLES.includes(String(path[0]))) return !FIXED_KEYS.includes(path.join('.'));
  const document = { [String(path[0])]: { [String(path.at(-1))]: 'value' } };
  return forbiddenKeys(document, () => true).length === 0;
}
