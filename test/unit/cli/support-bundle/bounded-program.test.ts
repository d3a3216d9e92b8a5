import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runBounded, runBoundedSync } from '../../../../src/cli/support-bundle/bounded-program.ts';

for (const runProgram of [runBounded, runBoundedSync]) {
  const { name } = runProgram;

  const run = async (script: string, { timeoutMs = 60_000, maxBytes = 1_000 } = {}) =>
    runProgram('/bin/sh', ['-c', script], { timeoutMs, maxBytes }, { PATH: '/bin', SECRET: 'x' });

  test(`${name}() kills a program at the size limit, and keeps whole lines`, async () => {
    const { text, truncation } = await run('while :; do echo 123456789; done');
    assert.equal(text, '123456789\n'.repeat(100));
    assert.equal(truncation, 'at 1000 bytes');
  });

  test(`${name}() kills a program at the time limit, and keeps its output`, async () => {
    // The child keeps the pipe open after its parent was ended. The limit gives a busy machine time to start the shell.
    const { text, truncation } = await run('echo first; printf half; sleep 10 & wait', { timeoutMs: 4_000 });
    assert.deepEqual({ text, cut: truncation }, { text: 'first\n', cut: 'after 4 s' });
    await assert.rejects(
      run('exec sleep 600', { timeoutMs: 100 }),
      /^LbdError: \/bin\/sh: printed nothing and was killed after 0\.1 s$/,
    );
  });

  test(`${name}() says why there is no output`, async () => {
    await assert.rejects(run('echo no permission >&2; exit 1'), /sh: no permission$/);
    await assert.rejects(run('exit 3'), /sh: exited with status 3$/);
    await assert.rejects(
      async () => runProgram('no-such-program', [], { timeoutMs: 60_000, maxBytes: 1 }, {}),
      /is not installed$/,
    );
    assert.deepEqual(await run('true'), { text: '', truncation: undefined });
  });

  test(`${name}() does not pass on the environment`, async () => {
    assert.doesNotMatch((await run('/usr/bin/env')).text, /SECRET/);
  });
}
