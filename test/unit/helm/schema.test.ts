import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import * as z from 'zod/mini';
import { numbersFrom, type Schema } from '../../../scripts/helm/json-schema.ts';
import { splitSchema } from '../../../scripts/helm/split-schema.ts';
import { valuesSchema } from '../../../scripts/helm/values-schema.ts';
import type { KeyPath } from '../../../src/config/problem.ts';
import { schemaAt } from '../../../src/config/schema/tables.ts';
import { textOf } from '../docs/pages.ts';

const VALUES = valuesSchema([]);

function* walk(schema: Schema, path: KeyPath = []): Generator<readonly [KeyPath, Schema]> {
  yield [path, schema];
  for (const [key, inner] of Object.entries(schema.properties ?? {})) yield* walk(inner, [...path, key]);
  if (schema.items) yield* walk(schema.items, [...path, 0]);
  if (schema.additionalProperties) yield* walk(schema.additionalProperties, [...path, '*']);
}

/** Each string of `config` that is not an enum, with the verdicts of the chart and of lbd. */
const STRINGS = [...walk(VALUES.properties?.['config'] ?? {})].flatMap(([path, { formats }]) => {
  const own = schemaAt(path);
  if (formats === undefined || own === undefined) return [];
  const rules = formats.map(({ pattern, isForbidden }) => ({
    pattern: new RegExp(pattern, 'u'),
    shouldMatch: !isForbidden,
  }));
  return {
    key: path.filter((part) => part !== 0).join('.'),
    chartAccepts: (text: string) =>
      rules.every(({ pattern, shouldMatch }) => pattern.test(text) === shouldMatch),
    lbdAccepts: (text: string) => z.safeParse(own, text.trim()).success,
  };
});

const SAMPLES = [
  ...['192.0.2.1', '192.0.2.0/24', '192.0.2.1-192.0.2.9', '192.0.2.1 \u2013 192.0.2.9', '0.0.0.0/0', 'host'],
  ...[
    '2001:DB8::1',
    '::1:0/112',
    '1:2:3:4:5:6:7:8',
    '1:2:3:4:5:6:7::',
    '::ffff:192.0.2.1',
    '2001:db8::1-2001:db8::9',
  ],
  ...[
    '192.0.2.1:7472',
    '[::]:7472',
    'lbd_1.example.com.:07946',
    'eth*',
    'wlän0',
    'a'.repeat(63),
    'example.com/lbd',
  ],
  ...[
    '0',
    '0s',
    '50ms',
    '3000ms',
    '1.5s',
    '030s',
    '1m30s',
    '5m',
    '24h',
    '1d',
    '720h',
    '65535s',
    '0x7C',
    '124',
  ],
  ...['app=web', 'a.io/b != , !c', 'tier in (front, edge),x notin(y)', 'a==b', 'a in ()'],
  ...[
    'https://:6443/readyz?a=b&c',
    'TCP://:53',
    'http://localhost',
    'http://127.0.0.1:80/',
    'https://[::1]:1',
    'http://:/a',
  ],
  ...['64512:100', 'large:4200000000:1:2', 'NO_EXPORT', 'route-filter-v4', 'planned shut', ' 10.0.0.1\n'],
];

test('the chart accepts every string that lbd accepts', async () => {
  const edit = fc.tuple(fc.nat(), fc.nat(2), fc.constantFrom('', ...'0159afms:./-_,=!() *'));
  const mutated = fc
    .tuple(fc.constantFrom(...SAMPLES), fc.array(edit, { minLength: 1, maxLength: 2 }))
    .map(([sample, edits]) =>
      edits.reduce(
        (text, [position, length, inserted]) =>
          text
            .split('')
            .toSpliced(position % (text.length + 1), length, inserted)
            .join(''),
        sample,
      ),
    );
  const texts = [...SAMPLES, ...(await fc.sample(mutated, { numRuns: 3_000, seed: 1 }))];
  for (const { key, chartAccepts, lbdAccepts } of STRINGS) {
    assert.ok(SAMPLES.some(lbdAccepts), `${key} has no valid sample`);
    assert.deepEqual(
      texts.filter((text) => !chartAccepts(text) && lbdAccepts(text)),
      [],
      key,
    );
  }
});

test('the chart refuses malformed strings, and durations out of range', () => {
  const invalid: Record<string, readonly string[]> = {
    'pool.name': ['', 'Default', 'a'.repeat(254)],
    'pool.addresses': [
      '',
      'dhcp',
      '10.0.0.256',
      '10.0.0.01',
      '10.0.0.0/33',
      '10.0.0.1-20',
      '10.0.0.1,10.0.0.2',
      '10.0.0.1-::1',
      '1::2::3',
      '::/129',
    ],
    'pool.interfaces': ['a-pattern-that-is-too-long*', 'eth0 eth1'],
    'pool.node_selector': ['app: web', 'a=b,', ''],
    'pool.keep_released': ['', '721h', '31d', '1.5h', '1 h'],
    'address.v4': ['::1', '10.0.0.1/32'],
    'address.check': ['https://10.0.0.1:6443/', 'tcp://:65536', ':6443'],
    'ipam.url': ['netbox', 'https://user:password@netbox', 'https://netbox/?a=b'],
    'local.lifetime': ['1s', '25h', '86401s', '30', '500ms'],
    'virtual.interface': ['all', '..'],
    'bgp.peer.address': ['router', '10.0.0.1:179'],
    'bgp.peer.hold_time': ['2s', '0s', '500ms', '65536s'],
    'bgp.peer.bfd': ['49ms', '11s', 'true'],
    'bgp.advertise.communities': ['65536:1', '100', 'large:1:2'],
    'gossip.seeds': ['10.0.0.256', 'host:0'],
    'gossip.timing.heartbeat': ['9ms', '6s'],
    'metrics.listen': [':7472', '0.0.0.0', 'localhost:7472', '0.0.0.0:65536'],
  };
  for (const [key, texts] of Object.entries(invalid)) {
    const string = STRINGS.find((one) => one.key === key);
    assert.ok(string, key);
    assert.deepEqual(
      texts.filter((text) => string.chartAccepts(text) || string.lbdAccepts(text)),
      [],
      key,
    );
  }
});

test('only "global" and maps of names accept unknown keys', () => {
  const open = [...walk(VALUES)].filter(
    ([, { type, additionalProperties, propertyNames }]) =>
      type === 'object' && additionalProperties !== false && !propertyNames,
  );
  assert.deepEqual(
    open.map(([path]) => path.join('.')),
    ['global'],
  );
});

test("the schema needs no download, and no syntax that Go's regular expressions lack", () => {
  assert.doesNotMatch(JSON.stringify(VALUES), /"\$ref"|\(\?<?[=!]|\\\\[1-9u]/);
});

test('Helm gets no pattern, because it would print it', () => {
  assert.doesNotMatch(JSON.stringify(splitSchema(VALUES).forHelm), /"(?:pattern|formats)":/);
});

test("the chart's README has a row for each value, and for nothing else", () => {
  const rows: readonly string[] = textOf('packaging/helm/lbd/README.md').match(/(?<=^\| `)[^`]+/gm) ?? [];
  const values = [...walk(VALUES)].map(([path]) => path.join('.').replaceAll('.0', '[]'));
  const groups = [
    '',
    'config',
    'global',
    'image',
    'prometheus',
    'prometheus.podMonitor',
    'prometheus.rules',
    'grafana',
    'grafana.dashboard',
  ];
  const expected = values.filter(
    (path) =>
      path.endsWith('_secret') || (!groups.includes(path) && groups.includes(path.replace(/\.?\w+$/, ''))),
  );
  assert.deepEqual(rows.toSorted(), [...expected, 'global.imageRegistry'].sort());
});

test('numbersFrom() matches exactly the numbers of its range', async () => {
  await fc.assert(
    fc.property(fc.nat(1_200), fc.nat(1_200), (min, length) => {
      const pattern = new RegExp(`^${numbersFrom(min, min + length)}$`);
      for (let number = 0; number < 2_500; number++)
        assert.equal(pattern.test(String(number)), number >= min && number <= min + length);
    }),
  );
});
