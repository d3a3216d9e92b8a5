import assert from 'node:assert/strict';
import { chmodSync, writeFileSync } from 'node:fs';
import { createServer, Socket } from 'node:net';
import { join } from 'node:path';
import { test } from 'node:test';
import { asStatusDocument, fetchStatus } from '../../../src/cli/control-client.ts';
import { LbdError } from '../../../src/lib/errors.ts';
import { TIMEOUT_MS } from '../../support/wait.ts';
import { fakeDaemon, listen, temporaryDirectory } from './support/fake-daemon.ts';
import { statusDocument } from './support/status-document.ts';

const LOOK = 'see "systemctl status lbd"';

async function failureOf(
  promise: Promise<unknown>,
): Promise<{ readonly code: string; readonly message: string }> {
  const thrown = await promise.then(
    () => undefined,
    (error: unknown) => error,
  );
  assert.ok(thrown instanceof LbdError, String(thrown));
  return { code: thrown.code, message: thrown.message };
}

test('fetchStatus() returns the daemon’s status document', async (context) => {
  const document = statusDocument();
  const socket = await fakeDaemon(context, document);
  const answer = asStatusDocument(await fetchStatus(socket));
  assert.deepEqual(answer, JSON.parse(JSON.stringify(document)));
});

test('fetchStatus() says that lbd is not running when there is no socket', async () => {
  assert.deepEqual(await failureOf(fetchStatus('/nonexistent/lbd.sock')), {
    code: 'control.no-socket',
    message: `no socket /nonexistent/lbd.sock: lbd is not running here, or listens elsewhere; ${LOOK}`,
  });
});

test('fetchStatus() refuses an empty socket path, and connects to nothing', async (context) => {
  const connect = context.mock.method(Socket.prototype, 'connect', () => assert.fail('it connects'));
  assert.deepEqual(await failureOf(fetchStatus('')), {
    code: 'control.no-socket',
    message: '--socket: expected the path of a socket, got ""',
  });
  assert.equal(connect.mock.callCount(), 0);
});

test('fetchStatus() reports a leftover socket that no process listens on', async (context) => {
  const socket = join(temporaryDirectory(context), 'lbd.sock');
  writeFileSync(socket, '');
  assert.deepEqual(await failureOf(fetchStatus(socket)), {
    code: 'control.refused',
    message: `connection refused on ${socket}: lbd has exited and left its socket behind; ${LOOK}`,
  });
});

test('fetchStatus() says how to get access when this user may not open the socket', async (context) => {
  const socket = await fakeDaemon(context, statusDocument());
  chmodSync(join(socket, '..'), 0o755);
  chmodSync(socket, 0o600);
  const root = process.geteuid?.() === 0;
  if (!root) chmodSync(socket, 0);
  if (root) process.seteuid?.(65_534);
  try {
    assert.deepEqual(await failureOf(fetchStatus(socket)), {
      code: 'control.denied',
      message: `permission denied on ${socket}: run as root, or join the group lbctl: "usermod -aG lbctl USER"`,
    });
  } finally {
    if (root) process.seteuid?.(0);
  }
});

test('fetchStatus() times out on a daemon that does not respond', async (context) => {
  const socket = await listen(context, () => {});
  assert.deepEqual(await failureOf(fetchStatus(socket, 50)), {
    code: 'control.timeout',
    message: `lbd did not respond on ${socket} within 0.05 s; ${LOOK}`,
  });
});

test('fetchStatus() times out on a response that never ends', async (context) => {
  const socket = await listen(context, (_request, response) => {
    response.writeHead(200).write('{');
  });
  assert.equal((await failureOf(fetchStatus(socket, 50))).code, 'control.timeout');
});

test('fetchStatus() reports a truncated response', async (context) => {
  const socket = await listen(context, (_request, response) => {
    response.writeHead(200, { 'content-length': '100' }).write('{', () => response.destroy());
  });
  const { code, message } = await failureOf(fetchStatus(socket));
  assert.equal(code, 'control.failed');
  assert.match(message, /^cannot query lbd on .*: aborted; see "systemctl status lbd"$/);
});

test('fetchStatus() passes on the reason when the daemon refuses the request', async (context) => {
  const socket = await listen(context, (_request, response) => {
    response.writeHead(500).end('{"error":"broken"}\n');
  });
  assert.deepEqual(await failureOf(fetchStatus(socket)), {
    code: 'control.failed',
    message: `cannot query lbd on ${socket}: HTTP 500: {"error":"broken"}; ${LOOK}`,
  });
});

test('fetchStatus() rejects a response from a server that is not lbd', async (context) => {
  for (const body of [
    '',
    'hello',
    'null',
    '[]',
    '{}',
    '{"version":"1","lbd":{}}',
    '{"version":1,"lbd":null}',
  ]) {
    const socket = await listen(context, (_request, response) => response.end(body));
    assert.deepEqual(await failureOf(fetchStatus(socket)), {
      code: 'control.bad-answer',
      message: `the server on ${socket} is not lbd; ${LOOK}`,
    });
  }
});

test('fetchStatus() reports a server that does not speak HTTP', async (context) => {
  const socket = join(temporaryDirectory(context), 'lbd.sock');
  const server = createServer((connection) => connection.resume().end('SSH-2.0-OpenSSH\r\n'));
  await new Promise<void>((resolve) => server.listen(socket, resolve));
  context.after(() => server.close());
  assert.deepEqual(await failureOf(fetchStatus(socket)), {
    code: 'control.failed',
    message: `cannot query lbd on ${socket}: Parse Error: Expected HTTP/, RTSP/ or ICE/; ${LOOK}`,
  });
});

test('fetchStatus() reports a connection that is closed without a response', async (context) => {
  const socket = await listen(context, (_request, response) => response.destroy());
  const { message } = await failureOf(fetchStatus(socket));
  assert.match(message, /: socket hang up;/);
});

test('fetchStatus() refuses a response of more than 64 MiB', async (context) => {
  const socket = await listen(context, (_request, response) => response.end(Buffer.alloc((64 << 20) + 1)));
  const { message } = await failureOf(fetchStatus(socket, TIMEOUT_MS));
  assert.match(message, /: more than 67108864 bytes;/);
});

test('asStatusDocument() refuses a version that it does not support', async (context) => {
  const socket = await fakeDaemon(context, { ...statusDocument(), version: 2 });
  const answer = await fetchStatus(socket);
  assert.throws(() => asStatusDocument(answer), {
    code: 'control.version',
    message:
      'cannot show status version 2 of lbd 0.1.0, expected version 1; use the lbctl of the same package, or --json',
  });
});
