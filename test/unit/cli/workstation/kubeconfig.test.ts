import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { kubectlLbd } from '../../../../src/cli/lbctl.ts';
import { EMPTY_STATE, statusConfigMap } from '../../../support/published-status.ts';
import { testWorkstations } from '../../../support/workstation-setups.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

async function members(env: Readonly<Record<string, string>>) {
  const io = testIo({ env });
  return { code: await kubectlLbd(['members'], io), out: io.stdout(), err: io.stderr() };
}

testWorkstations('kubectl lbd', async (env) => {
  const { code, out, err } = await members(env);
  assert.deepEqual([code, err], [0, '']);
  assert.match(out, /^node2 +alive/m);
});

/** Starts a server without TLS that answers with `status`, and returns a kubeconfig for it. */
async function plainServer(context: TestContext, status: number, cluster: object, user: object) {
  const requests: IncomingMessage['headersDistinct'][] = [];
  const listener = createServer(({ headersDistinct }, response) => {
    requests.push(headersDistinct);
    response.writeHead(status).end(JSON.stringify(statusConfigMap(EMPTY_STATE)));
  }).listen(0, '127.0.0.1');
  context.after(() => listener.close());
  await once(listener, 'listening');
  const server = `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
  const text = JSON.stringify({
    clusters: [{ name: 'c', cluster: { server, ...cluster } }],
    users: [{ name: 'u', user }],
    contexts: [{ name: 'home', context: { cluster: 'c', user: 'u' } }],
    'current-context': 'home',
  });
  return { requests, text, KUBECONFIG: join(temporaryDirectory(context), 'config') };
}

const INSECURE = { 'insecure-skip-tls-verify': true };

test('a server without TLS, such as kubectl proxy, gets no credentials', async (context) => {
  const { requests, text, KUBECONFIG } = await plainServer(context, 200, {}, { token: 'secret' });
  for (const variant of [text, text.replace('http://', ''), text.replace(',"user":"u"', '')]) {
    writeFileSync(KUBECONFIG, variant);
    assert.equal((await members({ KUBECONFIG })).code, 0);
  }
  assert.deepEqual(
    requests.map(({ authorization }) => authorization),
    [undefined, undefined, undefined],
  );
});

test('an impersonated user keeps its groups, UID and extra fields', async (context) => {
  const user = { as: 'bob', 'as-uid': '7', 'as-groups': ['a', 'b'], 'as-user-extra': { 'x/why': ['audit'] } };
  const { requests, text, KUBECONFIG } = await plainServer(context, 200, INSECURE, user);
  writeFileSync(KUBECONFIG, text);
  await members({ KUBECONFIG });
  assert.deepEqual(
    ['user', 'uid', 'group', 'extra-x%2fwhy'].map((name) => requests[0]?.[`impersonate-${name}`]),
    [['bob'], ['7'], ['a', 'b'], ['audit']],
  );
});

test('a pipe is not read again when the server rejects its credentials', async (context) => {
  const { requests, text, KUBECONFIG } = await plainServer(context, 401, INSECURE, { token: 'first' });
  execFileSync('mkfifo', [KUBECONFIG]);
  // The second text only ends a second read, which would otherwise block this process.
  const script = 'printf %s "$1" >"$0"; sleep 5; printf %s "$2" >"$0"';
  const writer = spawn('sh', ['-c', script, KUBECONFIG, text, text.replace('first', 'second')], {
    stdio: 'ignore',
  });
  context.after(() => writer.kill());
  assert.match((await members({ KUBECONFIG })).err, /401/);
  assert.deepEqual(
    requests.map(({ authorization }) => authorization),
    [['Bearer first']],
  );
});

test('a kubeconfig without an end is refused', async () => {
  const io = testIo();
  await kubectlLbd(['members', '--kubeconfig', '/dev/zero'], io);
  assert.match(io.stderr(), /has more than \d+ bytes/);
});
