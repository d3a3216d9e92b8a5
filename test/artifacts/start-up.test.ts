/** The start of the executable: V8 accepts the code cache, and only the needed modules run. */

import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { fakeDaemon } from '../unit/cli/support/fake-daemon.ts';
import { statusDocument } from '../unit/cli/support/status-document.ts';

const BUILD = join(import.meta.dirname, '../../build');
/** The whole, and the short commands of lbctl. */
const BUNDLES = ['build/lbd.cjs', 'build/lbctl.cjs'];
const REFUSED = /Warning: Code cache data rejected/;

function temporaryDirectory(context: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-start-'));
  context.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

test('the executable contains code caches, and V8 accepts them', (context) => {
  const bytes = readFileSync(join(BUILD, 'lbd'));
  const other = join(temporaryDirectory(context), 'lbd');
  const errorsOf = (executable: string) =>
    BUNDLES.map(
      (_, index) =>
        spawnSync(executable, ['--version'], { encoding: 'utf8', argv0: ['lbd', 'lbctl'][index] }).stderr,
    );
  assert.deepEqual(errorsOf(join(BUILD, 'lbd')), ['', '']);
  for (const bundle of BUNDLES) {
    const cacheAt = bytes.indexOf(readFileSync(join(BUILD, '..', `${bundle}.cache`)));
    assert.ok(cacheAt > 0, `the executable holds the cache of ${bundle}`);
    // V8 refuses a cache of another version.
    bytes.writeUInt8(bytes.readUInt8(cacheAt + 4) ^ 1, cacheAt + 4);
  }
  writeFileSync(other, bytes, { mode: 0o755 });
  for (const errors of errorsOf(other)) assert.match(errors, REFUSED);
});

test('the cache of lbd has all functions, and the bundle of short commands has no library of the daemon', () => {
  const read = (file: string) => readFileSync(join(BUILD, file), 'latin1');
  // Without the functions, a cache is smaller than its source.
  assert.ok(read('lbd.cjs.cache').length > read('lbd.cjs').length);
  const libraries = (bundle: string) => new Set(read(bundle).match(/(?<=node_modules\/)[\w@-]+/g));
  assert.ok(libraries('lbd.cjs').has('zod'));
  assert.deepEqual([...libraries('lbctl.cjs')].sort(), [
    '@exodus',
    'commander',
    'fastest-levenshtein',
    'ip-address',
  ]);
});

test('the bundle has only zod/mini, because the full zod brings all its translations into memory', () => {
  const { sources } = JSON.parse(readFileSync(join(BUILD, 'lbd.cjs.map'), 'utf8')) as { sources: string[] };
  assert.ok(sources.some((file) => file.includes('/zod/v4/mini/')));
  assert.equal(sources.filter((file) => file.includes('/zod/v4/classic/')).length, 0);
});

/** Modules that commands which only print must not run. They may use tables, constants and types of these folders. */
const NOT_NEEDED = [
  /\/io\//,
  /^src\/(kube|ipam|iface|bgp|sys)\/(?!http-request\.ts)/,
  /^src\/config\/(?!defaults\.ts)/,
  /^src\/daemon\/(?!types\.ts|messages\/(?:gossip-messages|migration-text|node-states|problems\/.*|service-reason)\.ts|status\/blocked-count\.ts)/,
  /^node_modules\/(?!commander\/|fastest-levenshtein\/)/,
];
const PRINTING: readonly (readonly [args: string, own: string])[] = [
  ['lbctl --help', 'src/cli/lbctl.ts'],
  ['lbctl version', 'src/cli/commands/version.ts'],
  ['lbctl status', 'src/cli/render/render-status.ts'],
  ['lbd version', 'src/cli/commands/version.ts'],
];

for (const [args, own] of PRINTING) {
  test(`${args} runs no module of the daemon, of the configuration or of the API client`, async (context) => {
    const socket = await fakeDaemon(context, statusDocument());
    const modules = await modulesRunBy(args.split(' '), socket, temporaryDirectory(context));
    assert.ok(modules.includes(own), modules.join(' '));
    assert.deepEqual(
      modules.filter((module) => NOT_NEEDED.some((pattern) => pattern.test(module))),
      [],
    );
    context.diagnostic(`${args} runs ${modules.length} modules`);
  });
}

test('lbctl config check runs the modules of the configuration, but none of the daemon or of the API client', async (context) => {
  const example = join(import.meta.dirname, '../../etc/lbd.toml.example');
  const modules = await modulesRunBy(['lbctl', 'config', 'check', example], '', temporaryDirectory(context));
  assert.ok(modules.includes('src/config/parse.ts') && modules.includes('node_modules/toml/index.js'));
  const beyond = modules.filter((module) => !/^(src\/(lib|cli|config)|node_modules)\//.test(module));
  assert.deepEqual(beyond, []);
  assert.deepEqual(
    modules.filter((module) => module.includes('@kubernetes')),
    [],
  );
});

type Coverage = {
  readonly result: readonly {
    readonly url: string;
    readonly functions: readonly {
      readonly functionName: string;
      readonly ranges: readonly { readonly count: number }[];
    }[];
  }[];
};

/** The modules of the bundles that ran. Each module is a function named after its path, and V8's coverage counts the calls. */
async function modulesRunBy(
  [name = '', ...args]: readonly string[],
  socket: string,
  directory: string,
): Promise<readonly string[]> {
  await promisify(execFile)(join(BUILD, name), args, {
    env: { PATH: process.env['PATH'], LBD_SOCKET: socket, NODE_V8_COVERAGE: directory },
  });
  const files = readdirSync(directory);
  assert.equal(files.length, 1);
  const coverage = JSON.parse(readFileSync(join(directory, files[0] ?? ''), 'utf8')) as Coverage;
  const bundles = coverage.result.filter(({ url }) => BUNDLES.includes(url));
  assert.ok(bundles.length > 0, `V8 counted ${BUNDLES.join(' or ')}`);
  return bundles
    .flatMap(({ functions }) => functions)
    .filter(({ functionName, ranges }) => functionName.includes('/') && (ranges[0]?.count ?? 0) > 0)
    .map(({ functionName }) => functionName.replace(/^(\.\.\/)+.*(?=node_modules\/)/, ''));
}
