import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { parse } from 'toml';
import {
  type JsonSchema,
  type SchemaTable,
  schemaTables,
  tomlKey,
} from '../../../scripts/reference/schema-tables.ts';
import { parseConfig } from '../../../src/config/parse.ts';
import { formatProblem } from '../../../src/config/problem.ts';

/** Compares etc/lbd.toml.example with the schema: both must have the same keys, defaults and descriptions. */

const EXAMPLE = readFileSync(new URL('../../../etc/lbd.toml.example', import.meta.url), 'utf8');

/** The example with every `#key = value` and `#[[table]]` uncommented. Prose has a space after its `#`. */
const SWITCHED_ON = EXAMPLE.replaceAll(/^#(?=[\w["])/gm, '');

type Key = { readonly table: SchemaTable; readonly name: string; readonly schema: JsonSchema };

const TABLES = schemaTables();

const KEYS: readonly Key[] = TABLES.flatMap((table) =>
  table.keys.map(([name, schema]) => ({ table, name, schema })),
);

/** Tables of rarely used settings. */
const COMMENTED_TABLES: ReadonlySet<string> = new Set(['[egress]', '[dead_nodes]', '[ebpf]', '[firewall]']);

/** The header as the example has it: commented out if the table is rarely used, or has an effect even without keys. */
function headerOf({ header, isOptional }: SchemaTable): string {
  return COMMENTED_TABLES.has(header) || (isOptional && header !== '[[pool]]') ? `#${header}` : header;
}

/** The prose directly above the first line that starts with `start`, below the header of its table, as one line. */
function proseAbove(start: string, header?: string): string | undefined {
  const lines = EXAMPLE.split('\n');
  const from = header === undefined ? 0 : lines.indexOf(header);
  const at = lines.findIndex((line, index) => index >= from && line.startsWith(start));
  if (at < 0) return undefined;
  const prose = lines.slice(
    lines.findLastIndex((line, index) => index < at && !line.startsWith('# ')) + 1,
    at,
  );
  return prose.map((line) => line.slice(2)).join(' ');
}

test('parseConfig() accepts the example as it is, and with every key uncommented', () => {
  for (const text of [EXAMPLE, SWITCHED_ON]) {
    const parsed = parseConfig(text, 'lbd.toml.example', { hostName: 'edge' });
    assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
  }
});

test('the example changes nothing until a key is uncommented', () => {
  const [example, empty] = [EXAMPLE, ''].map((text) => parseConfig(text, 'f', { hostName: 'edge' }));
  assert.ok(example?.ok && empty?.ok);
  assert.deepEqual(example.value.config, empty.value.config);
});

test("the example with the '#' taken off the lines of a pool has that pool", () => {
  for (const keys of [
    ['addresses'],
    ['name', 'addresses'],
    ['name', 'addresses', 'auto_assign', 'interfaces'],
  ]) {
    const text = keys.reduce((edited, key) => {
      const from = edited.indexOf('[[pool]]');
      return edited.slice(0, from) + edited.slice(from).replace(`#${key} =`, `${key} =`);
    }, EXAMPLE);
    const parsed = parseConfig(text, 'f', { hostName: 'edge' });
    assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
    assert.deepEqual(parsed.value.warnings, []);
    assert.deepEqual(
      parsed.value.config.pools.map(({ name, ranges }) => [name, ranges.length]),
      [['default', 2]],
    );
  }
});

test('the example with the keys of a pool below a commented header is refused, and the error names that line', () => {
  const text = EXAMPLE.replace('\n[[pool]]', '\n#[[pool]]').replace('#addresses', 'addresses');
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(!parsed.ok);
  const line = text.split('\n').indexOf('#[[pool]]') + 1;
  assert.match(parsed.error.map(formatProblem).join(), new RegExp(`whose line ${line} is still a comment`));
});

test('the example with [bgp], its ASN and a peer uncommented peers with the gateway', () => {
  const lines = ['[bgp]', 'asn = 64512', '[[bgp.peer]]'];
  const text = lines.reduce(
    (edited, line) => edited.replace(`\n#${line}\n`, `\n${line}\n`),
    EXAMPLE.replace('#addresses', 'addresses'),
  );
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, parsed.ok ? '' : parsed.error.map(formatProblem).join('\n'));
  assert.deepEqual(parsed.value.warnings, []);
  const { bgp } = parsed.value.config;
  assert.deepEqual([bgp?.asn, bgp?.peers.length, bgp?.rules.length], [64_512, 1, 0]);
  assert.deepEqual([bgp?.peers[0]?.address, bgp?.peers[0]?.asn], [undefined, undefined]);
});

test('parseConfig() names the right table when a key is uncommented but its table is not', () => {
  for (const [line, expected] of [
    ['#v4 = 24', '[pool.aggregate], whose line'],
    ['#"shop/web" = ', '[pool.reserve], whose line'],
    ['#name = "eth1"', '[[interface]], whose line'],
    ['#enabled = false', '[egress], whose line'],
    ['#enabled = true', '[dead_nodes], whose line'],
    ['#seeds = []', '[gossip], whose line'],
    ['#router_id = "10.0.0.11"', '[bgp], whose line'],
    ['#ttl_security = false', '[[bgp.peer]], whose line'],
    ['#med = 100', '[[bgp.advertise]], whose line'],
    ['#heartbeat = "50ms"', '[gossip.timing], whose line'],
    // [gossip] also has a key `isolation`, of another type.
    ['#isolation = "150ms"', '; does it belong in [gossip.timing], whose line'],
  ] as const) {
    const isTiming = expected.includes('timing');
    const text = (isTiming ? EXAMPLE.replace('#[gossip]', '[gossip]') : EXAMPLE).replace(line, line.slice(1));
    const parsed = parseConfig(text, 'f', { hostName: 'edge' });
    assert.ok(!parsed.ok, line);
    const message = parsed.error.map(formatProblem).find((text) => text.includes(expected)) ?? '';
    const at = Number(/line (\d+) is still/.exec(message)?.[1]);
    assert.match(text.split('\n')[at - 1] ?? '', /^#\[/);
  }
});

test('the example has every table and every key of the schema, each with its documentation above it', () => {
  assert.ok(KEYS.length > 10);
  for (const table of TABLES) {
    assert.ok(table.schema.description, `${table.header} has a description`);
    assert.equal(proseAbove(headerOf(table)), table.schema.description, table.header);
  }
  for (const { table, name, schema } of KEYS) {
    assert.ok(schema.description, `${table.header} ${name} has a description`);
    assert.equal(
      proseAbove(`#${tomlKey(name)} = `, headerOf(table)),
      schema.description,
      `${table.header} ${name}`,
    );
  }
});

test('the example shows each key with its default', () => {
  const document = parse(SWITCHED_ON);
  for (const { table, name, schema } of KEYS) {
    const found = table.path.reduce((parents, key) => parents.flatMap((parent) => parent[key]), [document]);
    const values = found.find((one) => Object.hasOwn(one, name));
    assert.ok(values !== undefined, `${table.header} ${name} is in its table`);
    if (schema.default !== undefined)
      assert.deepEqual(values[name], schema.default, `${table.header} ${name}`);
  }
});
