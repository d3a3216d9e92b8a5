import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { availableParallelism, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { MAIN_LABS, MODEL_CHECKS } from '../../../scripts/tests/parts.ts';
import { ROOT, suiteOf } from '../../../scripts/tests/suites.ts';

const RUNNER = [
  'scripts/run-tests.ts',
  'scripts/tests',
  'scripts/git.ts',
  'scripts/simulation-flags.ts',
  'test/support/level.ts',
];

describe('scripts/run-tests.ts', { concurrency: true }, () => {
  let directory: string;

  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'lbd-run-tests-'));
  });
  after(() => rm(directory, { recursive: true }));

  type Printed = { readonly code: number; readonly stdout: string };

  /** Runs the tests of a tree that has these files. */
  async function runOfTree(
    name: string,
    files: Readonly<Record<string, string>>,
    environment: Readonly<Record<string, string>> = {},
    args: readonly string[] = [],
  ): Promise<Printed> {
    const root = join(directory, name);
    for (const path of RUNNER)
      await cp(join(import.meta.dirname, '../../..', path), join(root, path), { recursive: true });
    for (const [file, content] of Object.entries(files)) {
      await mkdir(join(root, dirname(file)), { recursive: true });
      await writeFile(join(root, file), `import { after, test } from 'node:test';\n${content}\n`);
    }
    const { NODE_TEST_CONTEXT: _, LBD_TESTS: __, ...inherited } = process.env;
    const env = { ...inherited, ...environment };
    return new Promise((resolve) => {
      execFile(process.execPath, ['scripts/run-tests.ts', ...args], { cwd: root, env }, (error, stdout) => {
        resolve({ code: Number(error?.code ?? 0), stdout });
      });
    });
  }

  async function runOf(name: string, content: string): Promise<string> {
    const { code, stdout } = await runOfTree(name, { 'test/unit/a.test.ts': content });
    assert.equal(code, 1, stdout);
    return stdout;
  }

  test('runs each file in exactly one part, and finds any by a pattern', {
    skip: suiteOf('test/netns/')?.obstacle?.() ?? false,
  }, async () => {
    const paths = ['test/unit/a.test.ts', MAIN_LABS[0] ?? '', 'test/netns/b/other.test.ts'];
    // The files have 1, 2 and 4 tests, so the total shows which of them ran.
    const files = Object.fromEntries(
      paths.map((path, index) => [path, "test('passes', () => {});".repeat(2 ** index)]),
    );
    const totals = [['main'], ['labs'], ['main', 'other']].map(async (args) => {
      const { stdout } = await runOfTree(args.join('-'), files, {}, ['--part', ...args]);
      return Number(/^(\d+) passed, 0 failed, 0 skipped$/m.exec(stdout)?.[1]);
    });
    assert.deepEqual(await Promise.all(totals), [3, 4, 4]);
  });

  test('skips the labs with the reason where namespaces are forbidden, and counts them', async () => {
    const bin = join(directory, 'bin');
    await mkdir(bin);
    await writeFile(join(bin, 'unshare'), '#!/bin/sh\necho forbidden >&2\nexit 1\n', { mode: 0o755 });
    const passes = "test('passes', () => {});";
    const files = { 'test/contract/a.test.ts': passes, 'test/netns/b.test.ts': passes };
    const { code, stdout } = await runOfTree('forbidden', files, { PATH: `${bin}:${process.env['PATH']}` });
    assert.match(
      stdout,
      /\(forbidden\):\n {2}test\/netns\/b\.test\.ts: all its tests, counted as one\n\n1 passed, 0 failed, 1 skipped\n$/,
    );
    assert.equal(code, 0);
  });

  test('counts each test of a skipped suite, and runs neither them nor the hooks', async () => {
    const content = `import { describe } from 'node:test';
      const fail = () => { throw new Error('ran'); };
      describe('outer', { skip: 'needs root' }, () => {
        after(fail);
        for (const name of ['a', 'b']) test(name, fail);
        describe('inner', () => { test('c', { timeout: 10 }, fail); });
      });
      describe('other', { skip: false }, () => { test('passes', () => {}); });`;
    const { code, stdout } = await runOfTree('skipped', { 'test/unit/a.test.ts': content });
    assert.match(stdout, /^skipped, needs root:\n.*outer > a\n.*outer > b\n.*outer > inner > c$/m);
    assert.match(stdout, /^1 passed, 0 failed, 3 skipped$/m);
    assert.equal(code, 0);
  });

  test('finds a file by a path that begins with a dot or with the root', async () => {
    const passes = "test('passes', () => {});";
    const files = Object.fromEntries(['a', 'b', 'c'].map((name) => [`test/unit/${name}.test.ts`, passes]));
    const only = `./test/unit/a.test.ts|${join(directory, 'paths/test/unit/b.test.ts')}`;
    assert.match((await runOfTree('paths', files, {}, [only])).stdout, /^2 passed, 0 failed/m);
  });

  test('has main labs that exist, and CI runs both parts', () => {
    assert.deepEqual(
      [...MAIN_LABS, ...MODEL_CHECKS].filter((file) => !existsSync(join(ROOT, file))),
      [],
    );
    assert.match(readFileSync(join(ROOT, '.ci/run'), 'utf8'), /^make .*\btest test-labs$/m);
  });

  test('names the signal that ended the process of a file', async () => {
    const printed = await runOf(
      'killed',
      "test('is killed', async () => { process.kill(process.pid, 'SIGKILL'); await new Promise(() => {}); });",
    );
    assert.match(printed, /its process exited by SIGKILL; /);
    assert.match(printed, /^0 passed, 1 failed, 0 skipped$/m);
  });

  test('names the exit status of the process of a file', async () => {
    const printed = await runOf('status', "test('goes', () => { setTimeout(() => process.exit(3), 10); });");
    assert.match(printed, /its process exited with status 3; no test was running\)/);
  });

  test('prints an error that came after the test that began it', async () => {
    const late = "setTimeout(() => { throw new Error('came late'); }, 50);";
    const printed = await runOf('late', `test('is over', () => { ${late} });`);
    assert.match(printed, /WARNING .*Test "is over" .*"Error: came late".*uncaughtException/);
  });

  test('prints what a hook of the file threw', async () => {
    const printed = await runOf(
      'hook',
      "test('passes', () => {}); after(() => { throw new Error('no end'); });",
    );
    assert.match(printed, /itself \(outside of its tests\)\n.*\n +Error: no end/);
  });

  test('continues with the other files when one kills their shared process', async () => {
    const count = 3 * availableParallelism();
    const names = Array.from(
      { length: count },
      (_, index) => `test/unit/${String.fromCharCode(97 + (index % 26))}${index}.test.ts`,
    );
    const files = Object.fromEntries(
      names.map((name) => [name, "after(() => {}); test('passes', () => {});"]),
    );
    // The longest file is the first of its process.
    files[names[0] ?? ''] =
      `test('is killed', () => process.kill(process.pid, 'SIGKILL')); // ${'x'.repeat(200)}`;
    files[names[1] ?? ''] = "test('fails', () => { throw new Error('wrong'); });";
    const { code, stdout } = await runOfTree('shared', files);
    assert.equal(code, 1);
    assert.match(
      stdout,
      /a0\.test\.ts itself \(.*its process exited by SIGKILL; .*\n {2}at test\/unit\/a0\.test\.ts:1$/m,
    );
    assert.match(stdout, /^FAILED fails\n {2}at test\/unit\/b1\.test\.ts:2\n.*Error: wrong/m);
    assert.match(stdout, new RegExp(`^${count - 2} passed, 2 failed, 0 skipped$`, 'm'));
    assert.match(stdout, /^the run took .* CPU time of each suite.*:\n +\d+\.\d s {2}test\/unit$/m);
  });

  const LEVELS = {
    'test/unit/a.test.ts': "test('is light', () => {});",
    'test/vm/support/prepare.ts': "console.log('prepared');",
    'test/vm/b.test.ts': "test('is heavy', () => {});",
  };

  test('leaves out heavy suites and their preparation by default', async () => {
    const { code, stdout } = await runOfTree('light', LEVELS);
    assert.equal(code, 0, stdout);
    assert.doesNotMatch(stdout, /prepared|test\/vm/);
    assert.match(stdout, /^1 passed, 0 failed, 0 skipped$/m);
  });

  test('prepares and runs heavy suites with LBD_TESTS=all', async () => {
    const { code, stdout } = await runOfTree('all', LEVELS, { LBD_TESTS: 'all' });
    assert.equal(code, 0, stdout);
    assert.match(stdout, /^prepared\n(.*\n)?test\/vm\/b.test.ts: 1 passed/);
    assert.match(stdout, /^2 passed, 0 failed, 0 skipped$/m);
  });

  test('fails for a test file that belongs to no suite', async () => {
    const { code } = await runOfTree('stray', {
      ...LEVELS,
      'test/other/c.test.ts': "test('is lost', () => {});",
    });
    assert.equal(code, 1);
  });
});
