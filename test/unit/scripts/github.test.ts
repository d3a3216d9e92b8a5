/** What actionlint (test/artifacts/workflows.test.ts) cannot see in .github. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { load } from 'js-yaml';
import manifest from '../../../package.json' with { type: 'json' };
import { releaseDirectory } from '../../../scripts/packages/release-obstacle.ts';
import { SUITES } from '../../../scripts/tests/suites.ts';
import { temporaryDirectory } from '../cli/support/fake-daemon.ts';

type Strings = Readonly<Record<string, string>>;
type Step = {
  readonly uses?: string;
  readonly run?: string;
  readonly env?: Strings;
  readonly with?: Readonly<Record<string, unknown>>;
};
type Job = {
  readonly needs?: string | readonly string[];
  readonly permissions?: Strings;
  readonly environment?: unknown;
  readonly strategy?: {
    readonly 'fail-fast': boolean;
    readonly matrix: { readonly suites: readonly string[] };
  };
  readonly steps?: readonly Step[];
};
type Workflow = { readonly permissions: Strings; readonly jobs: Readonly<Record<string, Job>> };
type Update = {
  readonly 'package-ecosystem': string;
  readonly ignore: readonly { readonly 'dependency-name': string; readonly 'update-types': unknown }[];
  readonly groups: Readonly<Record<string, { readonly patterns?: readonly string[] }>>;
};
type Field = { readonly attributes: Strings; readonly validations?: { readonly required: boolean } };

const ROOT = join(import.meta.dirname, '../../..');
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');
const workflow = (path: string) => load(read(path)) as Workflow;

const PATHS = globSync('.github/workflows/*', { cwd: ROOT }).sort();
const CI = workflow('.github/workflows/ci.yml');
const RELEASE = workflow('.github/workflows/release.yml');
const STEPS = PATHS.flatMap((path) => Object.values(workflow(path).jobs)).flatMap(({ steps = [] }) => steps);

function stepWith(text: string, steps: readonly Step[] = STEPS): Step {
  const step = steps.find(({ run, uses }) => (run ?? uses)?.includes(text));
  assert.ok(step, `a step has "${text}"`);
  return step;
}

test("workflows use only GitHub's own actions, by commit, and leave no token in the clone", () => {
  for (const { uses, with: inputs } of STEPS.filter(({ uses }) => uses !== undefined)) {
    assert.match(uses ?? '', /^actions\/[\w-]+@[0-9a-f]{40}$/);
    if (uses?.startsWith('actions/checkout@')) assert.equal(inputs?.['persist-credentials'], false);
  }
});

test('no expression is expanded into a script, and no file names a URL', () => {
  for (const { run = '' } of STEPS) assert.doesNotMatch(run, /\$\{\{/);
  for (const path of globSync('.github/**/*.yml', { cwd: ROOT })) assert.doesNotMatch(read(path), /:\/\//);
});

test('CI has what the tests need in order not to be skipped, and neither secrets nor a token that writes', () => {
  const steps = CI.jobs['test']?.steps;
  assert.equal(stepWith('actions/checkout', steps).with?.['fetch-depth'], 0);
  assert.match(stepWith('/.ci/run', steps).run ?? '', / --privileged .* debian:\d+ /);
  assert.deepEqual(CI.permissions, { contents: 'read' });
  assert.doesNotMatch(read('.github/workflows/ci.yml'), /secrets|write|pull_request_target/);
});

test('the nightly workflow runs every suite once, and each heavy one in a job that no other can cancel', () => {
  const { strategy } = workflow('.github/workflows/nightly.yml').jobs['test'] ?? {};
  assert.equal(strategy?.['fail-fast'], false);
  const jobs = strategy.matrix.suites.map((names) => names.split('|').map((name) => `test/${name}`));
  assert.deepEqual(
    jobs.flat().sort(),
    [...new Set(SUITES.map(({ directory }) => directory)), 'test/chaos'].sort(),
  );
  for (const { directory } of SUITES.filter(({ isHeavy }) => isHeavy))
    assert.deepEqual(
      jobs.find((job) => job.includes(directory)),
      [directory],
    );
});

test('a nightly job runs its suites or the chaos test, and fails with them', (context) => {
  const directory = temporaryDirectory(context);
  writeFileSync(join(directory, 'make'), 'echo "$1"; exit 3', { mode: 0o755 });
  for (const [suites, target] of Object.entries({ chaos: 'chaos', 'unit|sim': 'test-all' })) {
    const env = { PATH: `${directory}:${process.env['PATH']}`, SUITES: suites };
    const { status, stdout } = spawnSync(join(ROOT, '.ci/nightly'), { encoding: 'utf8', env });
    assert.deepEqual([status, stdout], [3, `${target}\n`]);
  }
});

test('only jobs that come after the tests and the build can write, and they build nothing', () => {
  const earlier = (name: string): readonly string[] =>
    [RELEASE.jobs[name]?.needs ?? []].flat().flatMap((needed) => [needed, ...earlier(needed)]);
  assert.deepEqual(RELEASE.permissions, {});
  const writers = Object.entries(RELEASE.jobs).filter(([, { permissions = {} }]) =>
    Object.values(permissions).includes('write'),
  );
  assert.notEqual(writers.length, 0);
  for (const [name, { steps = [] }] of writers) {
    for (const needed of ['check', 'test', 'build']) assert.ok(earlier(name).includes(needed), name);
    for (const { run = '' } of steps) assert.doesNotMatch(run, /\b(?:make|npm|node|setup\.sh)\b/, name);
  }
});

test('secrets go to single steps of the protected environment, and the signing key only to the build', () => {
  const { jobs, ...shared } = RELEASE;
  assert.doesNotMatch(JSON.stringify(shared), /secrets/);
  for (const [name, { steps = [], ...job }] of Object.entries(jobs)) {
    assert.doesNotMatch(JSON.stringify(job), /secrets/, name);
    if (JSON.stringify(steps).includes('secrets.')) assert.equal(job.environment, 'release', name);
  }
  const withKey = STEPS.filter((step) => /secrets\.SIGNING_KEY(?! != '')/.test(JSON.stringify(step)));
  assert.deepEqual(withKey, [stepWith('make release')]);
});

test('the build gets the signing key as a private file outside the tree, which is gone after a failure', (context) => {
  const directory = temporaryDirectory(context);
  const make =
    'key=$(echo "$2" | cut -d= -f2); echo "$key"; stat -c %a "$key"; printenv SIGNING_KEY; cp "$key" copy; exit 1';
  writeFileSync(join(directory, 'make'), make, { mode: 0o755 });
  const key = 'first line\n"$second" line';
  const { status, stdout, stderr } = spawnSync(
    'bash',
    ['--norc', '-e', '-c', stepWith('make release').run ?? ''],
    {
      cwd: directory,
      encoding: 'utf8',
      env: { PATH: `${directory}:${process.env['PATH']}`, SIGNING_KEY: key },
    },
  );
  const [file = '', ...rest] = stdout.split('\n');
  assert.deepEqual({ status, rest, stderr }, { status: 1, rest: ['600', ''], stderr: '' });
  assert.equal(readFileSync(join(directory, 'copy'), 'utf8'), `${key}\n`);
  assert.deepEqual([dirname(file), existsSync(file)], ['/tmp', false]);
});

test('the build gets the registry prefix that the check prints', () => {
  const workflow = read('.github/workflows/release.yml');
  assert.match(workflow, /^ +prefix: \$\{\{ steps\.check\.outputs\.prefix \}\}$/m);
  assert.match(
    JSON.stringify(stepWith('make release')),
    /"REGISTRY_PREFIX":"\$\{\{ needs\.check\.outputs\.prefix \}\}"/,
  );
  assert.match(stepWith('make release').run ?? '', / REGISTRY_PREFIX="\$REGISTRY_PREFIX"/);
});

test('the Pages site is the directory that `make release` fills', () => {
  assert.equal(stepWith('actions/upload-pages-artifact').with?.['path'], releaseDirectory(false));
});

test('docs/design/releasing.md names every secret and variable', () => {
  const names = PATHS.flatMap((path) => read(path).match(/(?<=\b(?:secrets|vars)\.)\w+/g) ?? []);
  assert.notEqual(names.length, 0);
  for (const name of names) assert.ok(read('docs/design/releasing.md').includes(`\`${name}\``), name);
});

test('Dependabot updates Node.js with its types, apart from other packages and within the major version', () => {
  const { updates } = load(read('.github/dependabot.yml')) as { readonly updates: readonly Update[] };
  const npm = updates.find((update) => update['package-ecosystem'] === 'npm');
  const names = ['node', '@types/node'] as const;
  assert.deepEqual(Object.values(npm?.groups ?? {})[0], { patterns: names });
  assert.deepEqual(
    npm?.ignore,
    names.map((name) => ({ 'dependency-name': name, 'update-types': ['version-update:semver-major'] })),
  );
  // scripts/claim-pinned-node.cjs reads the version, so it cannot be a range.
  const majors = names.map((name) => /^(\d+)\.\d+\.\d+$/.exec(manifest.devDependencies[name])?.[1]);
  assert.ok(majors[0] !== undefined);
  assert.equal(majors[0], majors[1]);
  assert.equal(manifest.engines.node, `>=${majors[0]}`);
});

test('the bug form requires a support bundle, in a field that takes attachments', () => {
  const { body } = load(read('.github/ISSUE_TEMPLATE/bug.yml')) as { readonly body: readonly Field[] };
  const field = body.find(({ attributes }) => attributes['description']?.includes('`lbctl support-bundle`'));
  assert.equal(field?.validations?.required, true);
  assert.equal(field.attributes['render'], undefined);
});
