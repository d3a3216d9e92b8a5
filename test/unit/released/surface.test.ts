import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import type { Command } from 'commander';
import { lbctlProgram } from '../../../src/cli/lbctl.ts';
import { lbdProgram } from '../../../src/cli/lbd.ts';
import { configJsonSchema } from '../../../src/config/schema/json-schema.ts';
import { collectMetrics } from '../../../src/daemon/status/metrics.ts';
import type { Metric } from '../../../src/daemon/status/metrics-text.ts';
import { LOG_EVENTS } from '../../../src/lib/log/log-events.ts';
import { NO_RELEASED, releasedTree } from '../../support/released.ts';
import { metricSources } from '../daemon/support/metric-sources.ts';
import { loadReleased } from './releases.ts';

/** The released defaults that this version changes. Each has an upgrade step in CHANGELOG.md. */
const CHANGED_DEFAULTS = new Set<string>();

/** The documented names that this version drops: those in the changelog's table of replaced log events. */
const REMOVED_NAMES = new Set(
  readFileSync(new URL('../../../CHANGELOG.md', import.meta.url), 'utf8')
    .match(/^### Replaced log events$.*?^## /ms)?.[0]
    .match(/(?<=`)[\w.-]+(?=`)/g),
);

/**
 * What the last release's manual shows keeps working, unless CHANGELOG.md gives the upgrade step. The lists above have those exceptions.
 */
describe('the interface of the released version still exists', { skip: NO_RELEASED }, () => {
  test('every key of lbd.toml, with its default', async () => {
    const { configJsonSchema: released } = await loadReleased<
      typeof import('../../../src/config/schema/json-schema.ts')
    >('src/config/schema/json-schema.ts');
    const keys = schemaKeys(released());
    assert.ok(keys.size > 30, `only ${keys.size} keys were found`);
    assertKept(keys.difference(CHANGED_DEFAULTS), schemaKeys(configJsonSchema()));
  });

  test('every command, argument and option', async () => {
    const io = { env: {}, out: () => {}, err: () => {}, colour: false, columns: 80 } as never;
    const lbd = await loadReleased<typeof import('../../../src/cli/lbd.ts')>('src/cli/lbd.ts');
    const lbctl = await loadReleased<typeof import('../../../src/cli/lbctl.ts')>('src/cli/lbctl.ts');
    assertKept(commandWords(lbd.lbdProgram(io)), commandWords(lbdProgram(io)));
    assertKept(commandWords(lbctl.lbctlProgram(io)), commandWords(lbctlProgram(io)));
  });

  test('every documented field of the JSON documents', (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'lbd-fields-'));
    t.after(() => rmSync(directory, { recursive: true }));
    const file = join(directory, 'fields.ts');
    writeFileSync(file, fieldComparison(releasedTree(), ROOT));
    const tsc = join(ROOT, 'node_modules/typescript/lib/tsc.js');
    const { status, stdout } = spawnSync(process.execPath, [tsc, ...TSC_OPTIONS, file], {
      cwd: directory,
      encoding: 'utf8',
    });
    assert.deepEqual({ status, stdout }, { status: 0, stdout: '' }, 'an error names the missing field');
  });

  test('every label of the metrics, with its values', async () => {
    const released = await loadReleased<{ readonly collectMetrics: typeof collectMetrics }>(
      'src/daemon/status/metrics.ts',
    );
    // Internal names differ between versions, so each version gets its own fixture.
    const fixture = await loadReleased<{ readonly metricSources: typeof metricSources }>(
      'test/unit/daemon/support/metric-sources.ts',
    );
    const kubernetes = { ...metricSources().kubernetes, reflectors: [REFLECTOR] };
    const overrides = { allocations: [{ kind: 'settled' }], kubernetes } as const;
    const before = released.collectMetrics(fixture.metricSources(overrides));
    assert.deepEqual(
      before.flatMap(({ name, samples }) => (samples.length === 0 ? [name] : [])),
      [],
      'these metrics have no sample to compare',
    );
    assertKept(labelsOf(before), labelsOf(collectMetrics(metricSources(overrides))));
  });

  test('every log event, or the changelog names what replaces it', async () => {
    const released = await loadReleased<{ readonly LOG_EVENTS: object }>('src/lib/log/log-events.ts');
    assertKept(
      new Set(Object.keys(released.LOG_EVENTS)).difference(REMOVED_NAMES),
      new Set(Object.keys(LOG_EVENTS)),
    );
  });

  for (const [what, pattern] of [
    ['metric', /\blbd_[a-z][a-z_]+\b/g],
    ['annotation and label', /\blbd\.io\/[a-z-]+\b/g],
    ['Event reason', /(?<=reason: (?:[^,;]{0,80}\? )?)'[A-Z][A-Za-z]+'/g],
  ] as const) {
    test(`every documented ${what}`, () => {
      const manual = manualOf(releasedTree());
      const words = [...new Set(sourceOf(releasedTree()).match(pattern))].filter((word) => {
        const name = word.replaceAll("'", '');
        return manual.includes(name) && !REMOVED_NAMES.has(name);
      });
      assert.ok(words.length > 0, 'none was found');
      const today = sourceOf(ROOT);
      assert.deepEqual(
        words.filter((word) => !today.includes(word)),
        [],
      );
    });
  }
});

const ROOT = join(import.meta.dirname, '../../..');

/** What the control socket answers. */
const DOCUMENTS = [
  'StatusDocument',
  'PoolsDocument',
  'ReassignDocument',
  'MembersDocument',
  'DrainStatus',
  'ForgetStatus',
  'EventsDocument',
  'Explanation',
  'WireDocument',
  'BgpDocument',
] as const;

const TSC_OPTIONS = [
  ...['--noEmit', '--strict', '--skipLibCheck', '--allowImportingTsExtensions', '--noErrorTruncation'],
  ...['--target', 'esnext', '--module', 'nodenext', '--types', 'node', '--typeRoots'],
  join(ROOT, 'node_modules/@types'),
];

/** A program with an error for each document that lacks a field that the released manual names. */
function fieldComparison(released: string, today: string): string {
  const words = new Set(manualOf(released).match(/\w+/g));
  const comparisons = DOCUMENTS.map(
    (name) => `
declare const missingIn${name}: Exclude<Fields<Released.${name}, Shown>, Fields<Today.${name}, string>>;
export const of${name}: never = missingIn${name};`,
  );
  return `
import type * as Released from '${released}/src/daemon/types.ts';
import type * as Today from '${today}/src/daemon/types.ts';
type Value = string | number | boolean | null | undefined;
type Shown = ${[...words].map((word) => `'${word}'`).join(' | ')};
type Fields<T, Names> = T extends Value ? never
  : T extends readonly (infer Item)[] ? Fields<Item, Names>
  : { [Key in keyof T & string]-?: Key extends Names ? Key | \`\${Key}.\${Fields<T[Key], Names>}\` : never }[keyof T & string];
${comparisons.join('')}`;
}

const REFLECTOR = {
  resource: 'services',
  phase: 'watching',
  synced: true,
  objects: 3,
  resourceVersion: '7',
  silentMs: 1_000,
  relists: 1,
  error: undefined,
  doubt: undefined,
} as const;

/** Each label with its value, such as `lbd_members state=alive`. */
function labelsOf(all: readonly Metric[]): ReadonlySet<string> {
  const labels = all.flatMap(({ name, samples }) =>
    samples.flatMap((sample) =>
      Object.entries(sample.labels).map(([label, value]) => `${name} ${label}=${value}`),
    ),
  );
  return new Set(labels);
}

function assertKept(released: ReadonlySet<string>, today: ReadonlySet<string>): void {
  assert.deepEqual([...released.difference(today)], []);
}

type Schema = {
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly items?: Schema;
  readonly default?: unknown;
};

/** Each key as `table.key = default`. Defaults of whole tables are those of their keys. */
function schemaKeys(schema: Schema, path = ''): Set<string> {
  const found = new Set<string>();
  for (const [name, value] of Object.entries(schema.properties ?? {})) {
    const key = `${path}${name}`;
    const isTable = value.properties !== undefined || value.items?.properties !== undefined;
    // A key that was required may have a default now.
    found.add(isTable || value.default === undefined ? key : `${key} = ${JSON.stringify(value.default)}`);
    found.add(key);
    for (const inner of schemaKeys(value, `${key}.`)) found.add(inner);
    for (const inner of schemaKeys(value.items ?? {}, `${key}.`)) found.add(inner);
  }
  return found;
}

function commandWords(command: Command, path = ''): Set<string> {
  const name = `${path}${command.name()}`;
  const words = [
    name,
    ...command.registeredArguments.map((argument) => `${name} <${argument.name()}>`),
    ...command.options.flatMap(({ short, long }) => [`${name} ${short}`, `${name} ${long}`]),
  ];
  return new Set([...words, ...command.commands.flatMap((each) => [...commandWords(each, `${name} `)])]);
}

/** The pages for users, without the ADRs and the internals. */
function manualOf(root: string): string {
  const files = globSync(['README.md', 'docs/*.md', 'docs/reference/*.md'], { cwd: root });
  return files.map((file) => readFileSync(join(root, file), 'utf8')).join('\n');
}

function sourceOf(root: string): string {
  const files = globSync('src/**/*.ts', { cwd: root }).sort();
  return files.map((file) => readFileSync(join(root, file), 'utf8')).join('\n');
}
