import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RootShell } from '../../../../src/cli/key-rotation/root-shell.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { shellWith } from './shell.ts';

/** `sudo -S -p PROMPT COMMAND`, as in sudo(8): it prompts on standard error, and reads a line from standard input. */
const WITH_PASSWORD = {
  id: 'echo 1000',
  sudo: `until printf %s "$3" >&2; read -r typed || exit 1; [ "$typed" = 'a $ecret' ]; do echo Sorry >&2; done; shift 3; exec "$@"`,
};

test('a shell keeps the output and the status of each script apart', async (context) => {
  using shell = await shellWith(temporaryDirectory(context), {});
  assert.deepEqual(await shell.run('printf out; echo err >&2; exit 3'), {
    status: 3,
    stdout: 'out',
    stderr: 'err',
  });
  assert.deepEqual(await shell.run('cat'), { status: 0, stdout: '', stderr: '' });
});

test('a shell asks for the password until sudo accepts it', async (context) => {
  const asked: boolean[] = [];
  using shell = await shellWith(temporaryDirectory(context), WITH_PASSWORD, async (isRetry) =>
    asked.push(isRetry) === 1 ? 'wrong' : 'a $ecret',
  );
  assert.deepEqual(asked, [false, true]);
  assert.equal((await shell.run('echo ok')).stdout, 'ok\n');
});

test('a shell fails if sudo needs a password and there is none', async (context) => {
  await assert.rejects(shellWith(temporaryDirectory(context), WITH_PASSWORD), /sudo needs a password/);
});

test('a shell fails with the last words of sudo', async (context) => {
  const programs = { id: 'echo 1000', sudo: 'echo Welcome; echo "not in the sudoers file" >&2; exit 1' };
  await assert.rejects(shellWith(temporaryDirectory(context), programs), {
    message: 'not in the sudoers file',
  });
});

test('a shell fails if ssh is not installed', async (context) => {
  const launch = { program: 'ssh', args: [], options: { env: { PATH: temporaryDirectory(context) } } };
  await assert.rejects(
    RootShell.open(launch, async () => undefined),
    /cannot run ssh/,
  );
});

test('scripts fail once the connection is lost', async (context) => {
  using shell = await shellWith(temporaryDirectory(context), {});
  await assert.rejects(shell.run('kill $$'), { code: 'rotation.shell' });
  await assert.rejects(shell.run('true'), { code: 'rotation.shell' });
});
