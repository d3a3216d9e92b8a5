import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { ExecPlugin, type ExecPluginOptions } from '../../../../../src/kube/io/credentials/exec-plugin.ts';
import { sanitizeOutput } from '../../../../../src/kube/io/sanitize.ts';
import { waitFor } from '../../../../support/wait.ts';

function plugin(script: string, options: Partial<ExecPluginOptions> = {}): ExecPlugin {
  const apiVersion = 'client.authentication.k8s.io/v1';
  return new ExecPlugin({
    apiVersion,
    command: 'sh',
    args: ['-c', script],
    env: {},
    cluster: undefined,
    ...options,
  });
}

/** A shell command that answers with a token. The shell expands variables in it. */
function answering(token: string, more = ''): string {
  return `printf '{"status":{"token":"%s"${more}}}' "${token}"`;
}

function failing(script: string, options?: Partial<ExecPluginOptions>): Promise<string> {
  return plugin(script, options)
    .credential()
    .then(
      () => assert.fail('it gave credentials'),
      (error: Error) => error.message,
    );
}

function scratchFile(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-exec-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return join(directory, 'file');
}

test("an exec plugin shares a user's terminal, and may wait there for a login", async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const shared = [
    '[ /proc/$$/fd/0 -ef /proc/$PPID/fd/0 ] && echo stdin',
    '[ /proc/$$/fd/2 -ef /proc/$PPID/fd/2 ] && echo stderr',
    '[ "$(cut -d" " -f5 /proc/$$/stat)" = $$ ] || echo group',
    'echo "$KUBERNETES_EXEC_INFO" | grep -q interactive.:true && echo interactive',
  ];
  const sharedWith = async (options: Partial<ExecPluginOptions>) => {
    const login = plugin(`found=$(${shared.join('; ')}); ${answering('$(echo $found)')}`, options).credential(
      true,
    );
    t.mock.timers.tick(600_000);
    return (await login).token;
  };
  assert.equal(await sharedWith({}), 'stdin stderr group interactive');
  assert.match((await sharedWith({ isNeverInteractive: true })) ?? '', /stderr group$/);
});

function runs(pid: string): boolean {
  try {
    // A zombie has ended, but its parent has not yet collected its exit status.
    return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    return false;
  }
}

describe('ExecPlugin', () => {
  test('runs the plugin again only when the credential has expired', async (t) => {
    const file = scratchFile(t);
    const count = `echo >>${file}; `;
    const lasting = plugin(count + answering('a', ',"expirationTimestamp":"2999-01-01T00:00:00Z"'));
    for (let round = 0; round < 3; round++) assert.equal((await lasting.credential()).token, 'a');
    assert.equal(readFileSync(file, 'utf8').length, 1);
    const expired = plugin(count + answering('b', ',"expirationTimestamp":"2001-01-01T00:00:00Z"'));
    for (let round = 0; round < 2; round++) assert.equal((await expired.credential()).token, 'b');
    assert.equal(readFileSync(file, 'utf8').length, 3);
  });

  test('kills a plugin that times out, with all its child processes', async (t) => {
    const file = scratchFile(t);
    writeFileSync(file, '');
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const failed = failing(`sleep 300 & echo $! $$ >${file}; wait`, { timeoutMs: 300 });
    while (!readFileSync(file, 'utf8').endsWith('\n')) await turn();
    t.mock.timers.tick(300);
    t.mock.timers.reset();
    assert.equal(await failed, 'the exec plugin did not respond within 0.3 s');
    const pids = readFileSync(file, 'utf8').trim().split(' ');
    assert.equal(pids.length, 2);
    await waitFor(() => !pids.some(runs), { describe: 'the end of both processes' });
  });

  test('kills the plugin on close()', async (t) => {
    const file = scratchFile(t);
    const slow = plugin(`echo $$ >${file}; sleep 300`);
    const asked = slow.credential();
    await waitFor(() => readFileSync(file, 'utf8').trim() !== '', { describe: 'its start' });
    slow.close();
    await assert.rejects(asked, /was killed by SIGKILL$/);
  });

  const score = '/proc/self/oom_score_adj';
  test('does not pass the OOM score of lbd on to the plugin, and lbd keeps its own', async (t) => {
    const before = readFileSync(score, 'utf8');
    t.after(() => writeFileSync(score, before));
    // A negative score needs CAP_SYS_RESOURCE.
    writeFileSync(score, '100');
    const { token } = await plugin(answering(`$(cat ${score})`)).credential();
    assert.deepEqual([token, readFileSync(score, 'utf8').trim()], ['0', '100']);
  });

  test('passes the cluster to the plugin when the kubeconfig asks for it', async () => {
    const info = 'printf %s "$KUBERNETES_EXEC_INFO" | base64 -w 0';
    const told = async (options: Partial<ExecPluginOptions>): Promise<unknown> => {
      const { token } = await plugin(answering(`$(${info})`), options).credential();
      return JSON.parse(Buffer.from(token ?? '', 'base64').toString());
    };
    const common = { kind: 'ExecCredential', apiVersion: 'client.authentication.k8s.io/v1' };
    assert.deepEqual(await told({}), { ...common, spec: { interactive: false } });
    const cluster = { server: 'https://10.0.0.1:6443', config: { audience: 'a' } };
    const spec = { interactive: false, cluster };
    assert.deepEqual(await told({ cluster: () => cluster }), { ...common, spec });
  });

  for (const [what, script, said] of [
    ['fails', 'echo no ticket >&2; exit 3', 'exited with status 3: no ticket'],
    ['is killed', 'kill -9 $$', 'was killed by SIGKILL'],
    ['fails with a secret', 'echo "bad login: hunter2" >&2; exit 1', 'exited with status 1: bad login: …'],
    [
      'fails with 3 MB on one line',
      'head -c 3000000 /dev/zero | tr "\\0" x >&2; exit 1',
      'exited with status 1',
    ],
    ['answers with text that is no JSON', 'echo s3cret', 'did not return JSON'],
    ['answers without a credential', 'echo "{}"', 'returned neither a token nor a certificate'],
    [
      'answers with a key but no certificate',
      `echo '{"status":{"clientKeyData":"k"}}'`,
      'returned only one of certificate and key',
    ],
    ['never stops writing', 'cat /dev/zero', 'wrote more than 1048576 bytes'],
  ] as const) {
    test(`reports an error with the reason for a plugin that ${what}`, async () => {
      assert.equal(await failing(script), `the exec plugin ${said}`);
    });
  }

  test('quotes the error of a plugin that fails, but not its arguments and variables', async () => {
    const script = 'echo "no user $1 with $PASSWORD or $2 at $REGION, see queue" >&2; exit 1';
    const args = ['-c', script, 'sh', 'correcthorse', '--pin=battery'];
    const env = { PASSWORD: 'opensesame', REGION: 'eu' };
    const message = await failing('', { args, env });
    assert.equal(message, 'the exec plugin exited with status 1: no user … with … or … at …, see queue');
  });

  test('reports an error that quotes nothing when the plugin cannot be started', async () => {
    const message = await failing('', { command: '/nonexistent/plugin' });
    const expected = 'the exec plugin cannot be run: ENOENT, because the command was not found on this host';
    assert.equal(message, expected);
    for (const command of ['/nonexistent/plugin', 'lbd-test-no-such-plugin'])
      assert.throws(() => plugin('', { command }).findCommand(), { message: expected });
    assert.match(plugin('').findCommand(), /\/sh$/);
    const refused = await failing('', { args: ['s3cret\0'] });
    assert.equal(refused, 'the exec plugin cannot be run: ERR_INVALID_ARG_VALUE');
  });
});

for (const [text, shown] of [
  ['', ''],
  ['Traceback:\n  File "x.py"\nValueError: no profile\n\n', 'ValueError: no profile'],
  [
    'An error occurred (ExpiredTokenException) when calling AssumeRole',
    'An error occurred (ExpiredTokenException) when calling AssumeRole',
  ],
  [
    'dial tcp: lookup sts.eu-west-1.amazonaws.com: no such host',
    'dial tcp: lookup sts.eu-west-1.amazonaws.com: no such host',
  ],
  ['\x1b[31mrefused\x1b[0m by\tserver', 'refused by server'],
  ['got eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln back', 'got … back'],
  ['{"token":"abcdef","kind":"x"}', '{"token":…'],
  ['login failed, password = open sesame', 'login failed, password = …'],
  ['Authorization: Bearer abcdef', 'Authorization: …'],
  ['sent Bearer abcdef', 'sent Bearer …'],
  ['-----BEGIN KEY-----\nMIIEvQIBADANBgkqhkiG9w0BAQEF\n-----END KEY-----', ''],
  ['word '.repeat(100), `${'word '.repeat(40)}…`],
] as const) {
  test(`sanitizeOutput() of ${JSON.stringify(text.slice(0, 40))} is ${JSON.stringify(shown.slice(0, 40))}`, () => {
    assert.equal(sanitizeOutput(text), shown);
  });
}

test('sanitizeOutput() redacts known secrets, a single line of one, and the part after its "="', () => {
  const given = ['open', 'opensesame', '--password=battery', 'first line\nstaple'];
  assert.equal(sanitizeOutput('opensesame, battery and staple are wrong', given), '…, … and … are wrong');
  assert.equal(sanitizeOutput('no a+b in cab', ['', '=', 'a+b', 'a']), 'no … in cab');
});

test('sanitizeOutput() redacts an encoded secret', () => {
  const encoded = btoa('user:opensesame').slice(0, -2);
  assert.equal(
    sanitizeOutput(`the server got ${encoded} from us`, ['opensesame']),
    'the server got … from us',
  );
  assert.equal(sanitizeOutput('refused: open%20sesame', ['open sesame']), 'refused: …');
});
