/** `run-tests.ts --resume`, in a clone with a few small test files. */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { RECORD_FILE } from '../../../scripts/tests/record.ts';
import { ROOT } from '../../../scripts/tests/suites.ts';
import { SOURCE_ENVIRONMENT } from '../../support/lab/lab-source.ts';
import { temporaryDirectory } from '../../unit/cli/support/fake-daemon.ts';

const RUNNER = [
  'scripts/run-tests.ts',
  'scripts/tests',
  'scripts/git.ts',
  'scripts/simulation-flags.ts',
  'test/support/level.ts',
];
/** `isFaulty` changes a test's result without a change of the source tree. */
const PREAMBLE =
  "import fs from 'node:fs'; import { test } from 'node:test'; const isFaulty = fs.existsSync('build/fault');";

/** `tests` has the body of the only test of each file. */
function cloneWith(t: TestContext, tests: Readonly<Record<string, string>>) {
  const cwd = temporaryDirectory(t);
  const env = { PATH: process.env['PATH'], LBD_OWN_NETWORK: '1', ...SOURCE_ENVIRONMENT };
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(cwd, path)), { recursive: true });
    writeFileSync(join(cwd, path), text);
  };
  const git = (...args: readonly string[]) => execFileSync('git', args, { cwd, env, stdio: 'ignore' });
  const run = (args: readonly string[] = ['--resume'], settings = {}) => {
    const options = { cwd, env: { ...env, ...settings }, encoding: 'utf8' } as const;
    const ended = spawnSync(process.execPath, ['scripts/run-tests.ts', ...args], options);
    const ran = ended.stdout.match(/(?<=^test\/unit\/)\w+(?=\.test\.ts: \d+ passed)/gm) ?? [];
    return { ...ended, ran: ran.sort().join(' ') };
  };
  for (const path of RUNNER) cpSync(join(ROOT, path), join(cwd, path), { recursive: true });
  for (const [name, body] of Object.entries(tests))
    write(`test/unit/${name}.test.ts`, `${PREAMBLE}\ntest('case ${name}', async (t) => { ${body} });`);
  write('package.json', '{ "type": "module" }');
  write('.gitignore', 'build/');
  write('build/fault', '');
  git('init');
  const remove = (path: string) => rmSync(join(cwd, path));
  return { write, remove, git, run, record: () => readFileSync(join(cwd, RECORD_FILE), 'utf8') };
}

test('only files that failed or skipped a test run again, and the summary keeps listing those that failed', (t) => {
  const { run, remove, record } = cloneWith(t, {
    a: '',
    b: 'if (isFaulty) throw 1;',
    c: 'if (isFaulty) t.skip();',
  });
  const first = run();
  assert.deepEqual([first.status, first.ran], [1, 'a b c']);
  assert.doesNotMatch(first.stdout, /failed before/);
  assert.match(record(), /a\.test\.ts.*"result":"passed","tookMs":[1-9]/);
  remove('build/fault');
  for (const expected of ['b c', '']) {
    const { status, ran, stdout } = run();
    assert.deepEqual([status, ran], [0, expected]);
    assert.match(stdout, /^failed before it passed.*\n {2}test\/unit\/b\.test\.ts, .*: case b\n\n/m);
  }
  assert.equal(run([]).ran, 'a b c', 'without --resume');
});

test('untracked files, uncommitted edits and settings count, but the state of git does not', (t) => {
  const { run, write, remove, git } = cloneWith(t, { a: '' });
  run();
  write('src/new.ts', '1');
  assert.equal(run().ran, 'a');
  git('add', '.');
  assert.equal(run().ran, '');
  write('src/new.ts', '2');
  assert.equal(run().ran, 'a');
  remove('src/new.ts');
  assert.equal(run().ran, '', 'the first tree again');
  assert.equal(run(['--resume'], { KUBE_PROXY_MODE: 'nftables' }).ran, 'a');
});

test('a change of the documentation runs only the files that read it, also through a helper', (t) => {
  const { run, write } = cloneWith(t, { a: '\n// See docs/bgp.md.\n', b: "await import('./helper.ts');" });
  write('test/unit/helper.ts', "import fs from 'node:fs'; fs.readFileSync('docs/bgp.md');");
  write('docs/bgp.md', 'old');
  assert.equal(run().status, 0);
  write('docs/bgp.md', 'new');
  assert.equal(run().ran, 'b');
});

test('a run that is filtered by test name neither counts as a pass nor leaves out a file', (t) => {
  const { run } = cloneWith(t, { a: '' });
  for (const filter of [['case a'], [], ['case a']]) assert.equal(run(['--resume', ...filter]).ran, 'a');
});

test('a file does not count if the source tree changed while it ran', (t) => {
  const { run, record } = cloneWith(t, { a: "fs.writeFileSync('edited', '');" });
  assert.match(run().stdout, /not recorded/);
  assert.equal(record(), '');
});

test('no file counts as passed if their shared process fails after the last one', (t) => {
  const names = Array.from({ length: availableParallelism() + 2 }, (_, index) => `f${index}`);
  const { run, record } = cloneWith(
    t,
    Object.fromEntries(names.map((name) => [name, 'process.exitCode = 3;'])),
  );
  assert.equal(run().status, 1);
  assert.deepEqual(
    record().match(/(?<="result":")\w+/g),
    names.map(() => 'failed'),
  );
});

for (const signal of ['SIGINT', 'SIGKILL']) {
  test(`results survive ${signal} and damaged lines in the record`, (t) => {
    const interrupts = `if (!isFaulty) return;
      while (fs.statSync('${RECORD_FILE}').size === 0) await new Promise((resolve) => setTimeout(resolve, 20));
      process.kill(process.ppid, '${signal}');`;
    const { run, write, remove, record } = cloneWith(t, { a: '', b: interrupts });
    assert.equal(run().signal, signal);
    remove('build/fault');
    write(RECORD_FILE, `null\n{}\n\0\0\n${record()}{"file":"te`);
    const { ran, stdout } = run();
    assert.equal(ran, 'b');
    assert.doesNotMatch(stdout, /failed before/);
    assert.equal(run().ran, '');
  });
}
