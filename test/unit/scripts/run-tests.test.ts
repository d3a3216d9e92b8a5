import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { copyFile, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { availableParallelism, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, before, describe, test } from 'node:test';

/** The output of a run with one test file: for failures without a message from node:test, and for time limits. */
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
  ): Promise<Printed> {
    const root = join(directory, name);
    await mkdir(join(root, 'scripts'), { recursive: true });
    const scripts = join(import.meta.dirname, '../../../scripts');
    for (const script of [
      'run-tests.ts',
      'shared-test-process.ts',
      'simulation-flags.ts',
      'own-network.mjs',
      'lowest-priority.mjs',
    ])
      await copyFile(join(scripts, script), join(root, 'scripts', script));
    for (const [file, content] of Object.entries(files)) {
      await mkdir(join(root, dirname(file)), { recursive: true });
      await writeFile(join(root, file), `import { after, test } from 'node:test';\n${content}\n`);
    }
    const { NODE_TEST_CONTEXT: _, LBD_BOUNDS: __, ...inherited } = process.env;
    const env = { ...inherited, ...environment };
    return new Promise((resolve) => {
      execFile(process.execPath, ['scripts/run-tests.ts'], { cwd: root, env }, (error, stdout) => {
        resolve({ code: Number(error?.code ?? 0), stdout });
      });
    });
  }

  async function runOf(name: string, content: string): Promise<string> {
    const { code, stdout } = await runOfTree(name, { 'test/unit/a.test.ts': content });
    assert.equal(code, 1, stdout);
    return stdout;
  }

  test('names the signal that ended the process of a file', async () => {
    const printed = await runOf(
      'killed',
      "test('is killed', async () => { process.kill(process.pid, 'SIGKILL'); await new Promise(() => {}); });",
    );
    assert.match(printed, /its process ended by SIGKILL; /);
    assert.match(printed, /^0 passed, 1 failed, 0 skipped$/m);
  });

  test('names the exit status of the process of a file', async () => {
    const printed = await runOf('status', "test('goes', () => { setTimeout(() => process.exit(3), 10); });");
    assert.match(printed, /its process ended with status 3; no test was running\)/);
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

  test('goes on with the other files when one ends the process that they share', async () => {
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
      /a0\.test\.ts itself \(.*its process ended by SIGKILL; .*\n {2}at test\/unit\/a0\.test\.ts:1$/m,
    );
    assert.match(stdout, /^FAILED fails\n {2}at test\/unit\/b1\.test\.ts:2\n.*Error: wrong/m);
    assert.match(stdout, new RegExp(`^${count - 2} passed, 2 failed, 0 skipped$`, 'm'));
    assert.match(stdout, /^the run took .* processor time of each suite.*:\n +\d+\.\d s {2}test\/unit$/m);
  });

  test('measures a suite with its preparation, also when a file has only tests that cannot run', async () => {
    const { stdout } = await runOfTree('bounds-skipped', {
      'test/vm/support/prepare.ts': 'setTimeout(() => {}, 1_000);',
      'test/vm/short.test.ts': "test('passes', () => {});",
      'test/vm/long.test.ts': "test('is left out', { skip: 'needs a tool' }, () => {});",
    });
    const [, prepared] = /^test\/vm\/support\/prepare\.ts: ([\d.]+) s$/m.exec(stdout) ?? [];
    const [, all] = /^ {2}test\/vm without long\.test\.ts: ([\d.]+) s of 1200\.0 s$/m.exec(stdout) ?? [];
    assert.ok(Number(all) >= Number(prepared), stdout);
  });

  const CLOCKS = [
    { clock: 'a normal clock', times: 1, missed: false },
    { clock: 'a clock that runs too fast', times: 100_000, missed: true },
  ] as const;
  for (const { clock, times, missed } of CLOCKS) {
    for (const counts of [true, false]) {
      const fails = missed && counts;
      test(`${fails ? 'fails' : 'passes'} with ${clock} when bounds ${counts ? 'count' : 'are only shown'}`, async () => {
        const fast = `const now = performance.now.bind(performance); performance.now = () => now() * ${times};`;
        const { code, stdout } = await runOfTree(
          `bounds-${times}-${counts}`,
          { 'test/vm/short.test.ts': "test('passes', () => {});" },
          {
            NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(fast)}`,
            ...(counts ? { LBD_BOUNDS: 'count' } : {}),
          },
        );
        assert.match(
          stdout,
          missed ? /^ {2}test\/vm\/short\.test\.ts: [\d.]+ s of 120\.0 s OVER$/m : /s of 120\.0 s$/m,
        );
        assert.equal(code, fails ? 1 : 0, stdout);
        const failures = [...stdout.matchAll(/^ {2}(\S+): took [\d.]+ s, expected at most ([\d.]+) s$/gm)];
        const shown = failures.map(([, place, bound]) => [place, bound]);
        const both = [
          ['test/vm/short.test.ts', '120.0'],
          ['test/vm', '1200.0'],
        ];
        assert.deepEqual(shown, fails ? both : []);
      });
    }
  }
});
