import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { Agent, type RequestOptions, request } from 'node:http';
import { createConnection, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ControlRefusal } from '../../../../../src/daemon/messages/control-refusal.ts';
import {
  type ControlApi,
  type ControlLimits,
  ControlServer,
} from '../../../../../src/daemon/run/control/control-server.ts';
import { LbdError } from '../../../../../src/lib/errors.ts';
import { type Logger, SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { waitFor } from '../../../../support/wait.ts';

const QUICK: ControlLimits = { maxConnections: 64, requestTimeoutMs: 200, idleTimeoutMs: 300 };
type Documents = ControlApi['documents'];

const STATUS: Documents = { '/v1/status': () => ({ version: 1 }) };

function reading(documents: Documents): ControlApi {
  return { documents, commands: {} };
}

function temporaryDirectory(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-control-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

type Setup = {
  readonly limits?: ControlLimits;
  readonly logger?: Logger;
  readonly path?: string;
  readonly commands?: ControlApi['commands'];
};

async function listening(t: TestContext, documents: Documents = STATUS, setup: Setup = {}): Promise<string> {
  const path = setup.path ?? join(temporaryDirectory(t), 'lbd.sock');
  const server = new ControlServer(
    path,
    { documents, commands: setup.commands ?? {} },
    setup.logger ?? SILENT_LOGGER,
    setup.limits,
  );
  await server.listen();
  t.after(() => server.close());
  return path;
}

type Answer = {
  readonly code: number | undefined;
  readonly body: string;
  readonly headers: NodeJS.Dict<unknown>;
};

function ask(socketPath: string, path: string, options: RequestOptions = {}): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const asked = request({ socketPath, path, agent: false, ...options }, (response) => {
      let body = '';
      response.setEncoding('utf8');
      response.on('data', (text: string) => {
        body += text;
      });
      response.on('end', () => resolve({ code: response.statusCode, body, headers: response.headers }));
      response.on('error', reject);
    });
    asked.on('error', reject);
    asked.end();
  });
}

/** A connection that is open; it is closed with the test. */
async function connect(t: TestContext, path: string): Promise<Socket> {
  const socket = createConnection(path);
  t.after(() => socket.destroy());
  socket.on('error', () => {});
  await once(socket, 'connect');
  return socket;
}

/** Whether the rest of a response, up to the end of its line, arrives before the connection closes. */
function isAnswered(socket: Socket): Promise<boolean> {
  return new Promise((resolve) => {
    socket.on('data', (chunk: Buffer) => {
      if (chunk.at(-1) === 0x0a) resolve(true);
    });
    socket.once('close', () => resolve(false));
    socket.resume();
  });
}

/** Resolves when the connection has closed, also after an error. */
function closed(socket: Socket): Promise<void> {
  return new Promise((resolve) => socket.once('close', () => resolve()));
}

test('the server returns a document as JSON and creates it anew for each request', async (t) => {
  let made = 0;
  const path = await listening(t, {
    '/v1/status': () => {
      made += 1;
      return { made };
    },
  });
  assert.deepEqual(JSON.parse((await ask(path, '/v1/status')).body), { made: 1 });
  const second = await ask(path, '/v1/status?pretty=1');
  assert.deepEqual(JSON.parse(second.body), { made: 2 });
  assert.equal(second.code, 200);
  assert.equal(second.headers['content-type'], 'application/json');
});

test('HEAD is answered without a body', async (t) => {
  const path = await listening(t);
  const answer = await ask(path, '/v1/status', { method: 'HEAD' });
  assert.deepEqual([answer.code, answer.body], [200, '']);
});

test('only the owner and group can use the socket, and the server creates its directory', async (t) => {
  const path = await listening(t, STATUS, { path: join(temporaryDirectory(t), 'a', 'b', 'lbd.sock') });
  assert.equal(statSync(path).mode & 0o777, 0o660);
});

test('the server answers 404 for an unknown path and lists the known ones', async (t) => {
  const path = await listening(t, { ...STATUS, '/v1/config': () => [] });
  for (const wrong of ['/', '/v1', '/v1/status/', '/V1/STATUS', '/toString', '/__proto__', '//v1/status']) {
    const answer = await ask(path, wrong);
    assert.equal(answer.code, 404, wrong);
    assert.deepEqual(JSON.parse(answer.body).paths, ['/v1/status', '/v1/config']);
  }
});

test('the server answers 405 for a method that would change something, with a body of any size', async (t) => {
  const path = await listening(t);
  for (const method of ['POST', 'PUT', 'DELETE', 'PATCH', 'OPTIONS']) {
    const answer = await ask(path, '/v1/status', { method });
    assert.equal(answer.code, 405, method);
    assert.equal(answer.headers['allow'], 'GET, HEAD');
  }
  const socket = await connect(t, path);
  socket.write('POST /v1/status HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n');
  socket.write(Buffer.alloc(1_000_000));
  const [first] = await once(socket, 'data');
  assert.match(String(first), /^HTTP\/1\.1 405 /);
});

test('the server answers 500 and logs the error when a document fails, then serves the next request', async (t) => {
  const logged: unknown[] = [];
  const logger: Logger = { ...SILENT_LOGGER, error: (fields, event) => void logged.push([event, fields]) };
  let broken: 'throws' | 'has no JSON' | undefined = 'throws';
  const documents: Documents = {
    '/v1/status': () => {
      if (broken === 'throws') throw new Error('no status today');
      return broken === undefined ? { ok: true } : { size: 1n };
    },
  };
  const path = await listening(t, documents, { logger });
  const thrown = await ask(path, '/v1/status');
  assert.deepEqual([thrown.code, JSON.parse(thrown.body)], [500, { error: 'no status today' }]);
  broken = 'has no JSON';
  const unwritable = await ask(path, '/v1/status');
  assert.equal(unwritable.code, 500);
  assert.match(JSON.parse(unwritable.body).error, /BigInt/);
  broken = undefined;
  assert.equal((await ask(path, '/v1/status')).code, 200);
  assert.equal(logged.length, 2);
});

test('listen() replaces the socket that a killed daemon left, and no other file', async (t) => {
  const path = join(temporaryDirectory(t), 'lbd.sock');
  const daemon = `require('net').createServer().listen(${JSON.stringify(path)}, () => process.kill(process.pid, 'SIGKILL'))`;
  assert.equal(spawnSync(process.execPath, ['-e', daemon]).signal, 'SIGKILL');
  assert.equal(statSync(path).isSocket(), true);
  await listening(t, STATUS, { path });
  assert.equal((await ask(path, '/v1/status')).code, 200);
  const precious = join(temporaryDirectory(t), 'lbd.sock');
  writeFileSync(precious, 'precious');
  const server = new ControlServer(precious, reading(STATUS), SILENT_LOGGER);
  await assert.rejects(server.listen(), (error) => {
    assert.ok(error instanceof LbdError);
    return error.code === 'control.listen-failed' && String(error.cause).includes('is not a socket');
  });
  assert.equal(readFileSync(precious, 'utf8'), 'precious');
});

test('listen() throws control.listen-failed with the path when it cannot listen', async (t) => {
  const directory = temporaryDirectory(t);
  const isDirectory = join(directory, 'lbd.sock');
  mkdirSync(join(isDirectory, 'full'), { recursive: true });
  const notADirectory = join(directory, 'file');
  writeFileSync(notADirectory, '');
  const tooLong = join(directory, 'x'.repeat(120));
  // Node’s own `mkdir -p` never returns for this path.
  const inProc = '/proc/nope/lbd.sock';
  for (const path of [isDirectory, join(notADirectory, 'lbd.sock'), tooLong, inProc]) {
    const server = new ControlServer(path, reading(STATUS), SILENT_LOGGER);
    await assert.rejects(server.listen(), (error) => {
      assert.ok(error instanceof LbdError);
      assert.equal(error.code, 'control.listen-failed');
      return error.message.includes(`"${path}"`);
    });
    await server.close();
  }
});

test('close() removes the socket and closes the connections', async (t) => {
  const path = join(temporaryDirectory(t), 'lbd.sock');
  const server = new ControlServer(path, reading(STATUS), SILENT_LOGGER);
  await server.listen();
  const socket = await connect(t, path);
  socket.write('GET /v1/status HTTP/1.1\r\nHost: x\r\n\r\n');
  await once(socket, 'data');
  const gone = closed(socket);
  await server.close();
  await gone;
  assert.throws(() => statSync(path), { code: 'ENOENT' });
});

test('a client beyond the limit replaces one without a request, or else the one with the oldest request', async (t) => {
  const big = { text: 'x'.repeat(4 << 20) };
  const documents = { ...STATUS, '/v1/big': () => big };
  const limits = { maxConnections: 3, requestTimeoutMs: 60_000, idleTimeoutMs: 60_000 };
  const path = await listening(t, documents, { limits });
  // The response does not fit into the socket buffer, and these clients read only its beginning.
  const startAsking = async (): Promise<Socket> => {
    const socket = await connect(t, path);
    socket.write('GET /v1/big HTTP/1.1\r\nHost: x\r\n\r\n');
    await once(socket, 'data');
    return socket.pause();
  };
  const asking = [await startAsking(), await startAsking()];
  const gone = closed(await connect(t, path));
  assert.equal((await ask(path, '/v1/status')).code, 200);
  await gone;
  asking.push(await startAsking());
  assert.equal((await ask(path, '/v1/status')).code, 200);
  assert.deepEqual(await Promise.all(asking.map(isAnswered)), [false, true, true]);
});

test('the server disconnects clients that never finish their request, and serves others', async (t) => {
  const path = await listening(t, STATUS, { limits: { ...QUICK, maxConnections: 4 } });
  const texts = [
    '',
    'GET /v1',
    'GET /v1/status HTTP/1.1\r\n',
    'POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n',
  ];
  const gone = texts.map(async (text) => {
    const socket = await connect(t, path);
    socket.resume();
    if (text !== '') socket.write(text);
    await closed(socket);
  });
  await Promise.all(gone);
  // On a busy machine, the short timeout may hit this client too.
  await waitFor(async () => (await ask(path, '/v1/status')).code === 200, { describe: 'an answer' });
});

test('the server disconnects a client that never reads its response, and serves others', async (t) => {
  const big = { text: 'x'.repeat(4 << 20) };
  const path = await listening(t, { '/v1/status': () => big }, { limits: { ...QUICK, maxConnections: 1 } });
  const socket = await connect(t, path);
  socket.pause();
  socket.write('GET /v1/status HTTP/1.1\r\nHost: x\r\n\r\n');
  await waitFor(async () => (await ask(path, '/v1/status')).code === 200, {
    describe: 'room for another client',
  });
});

test('the server closes the connection after an invalid request', async (t) => {
  const path = await listening(t, STATUS);
  const garbage = [
    Buffer.from('\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03'),
    Buffer.from('GET\0/ HTTP/1.1\r\n\r\n'),
    Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
    Buffer.from(`GET /${'x'.repeat(100_000)} HTTP/1.1\r\nHost: x\r\n\r\n`),
    Buffer.from(`GET / HTTP/1.1\r\n${'a: b\r\n'.repeat(20_000)}\r\n`),
    Buffer.from('POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n'),
    Buffer.alloc(5_000, 0xff),
  ];
  for (const bytes of garbage) {
    const socket = await connect(t, path);
    socket.resume();
    socket.write(bytes);
    await closed(socket);
  }
  assert.equal((await ask(path, '/v1/status')).code, 200);
});

test('the server goes on when clients disconnect in the middle of a request', async (t) => {
  const big = { text: 'x'.repeat(1 << 20) };
  const path = await listening(t, { '/v1/status': () => big });
  for (let round = 0; round < 20; round++) {
    const socket = await connect(t, path);
    socket.write('GET /v1/status HTTP/1.1\r\nHost: x\r\n\r\n');
    await once(socket, 'data');
    socket.destroy();
  }
  assert.equal((await ask(path, '/v1/status')).body.length, JSON.stringify(big).length + 1);
});

test('a client beyond the limit replaces the newest of those that are waiting in the queue', async (t) => {
  const turn = Promise.withResolvers<object>();
  let asked = 0;
  const documents = {
    '/v1/status': () => {
      asked += 1;
      return turn.promise;
    },
  };
  const limits = { maxConnections: 2, requestTimeoutMs: 60_000, idleTimeoutMs: 60_000 };
  const path = await listening(t, documents, { limits });
  const startAsking = async (count: number): Promise<Socket> => {
    const socket = await connect(t, path);
    socket.write(`GET /v1/status?${count} HTTP/1.0\r\n\r\n`);
    await waitFor(() => asked === count, { describe: `request ${count}` });
    return socket;
  };
  const [first, second] = [await startAsking(1), await startAsking(2)];
  const third = ask(path, '/v1/status');
  await closed(second);
  turn.resolve({});
  assert.equal((await third).code, 200);
  assert.match(await textFrom(first), /^HTTP\/1\.1 200/);
});

test('a client gets the response to a command that takes longer than the idle timeout', async (t) => {
  const commands = { '/v1/drain': () => sleep(2 * QUICK.idleTimeoutMs, { drained: true }) };
  const limits = { ...QUICK, requestTimeoutMs: 60_000 };
  const socket = await connect(t, await listening(t, STATUS, { limits, commands }));
  socket.write('POST /v1/drain HTTP/1.0\r\n\r\n');
  assert.match(await textFrom(socket), /^HTTP\/1\.1 200.*"drained":true/s);
});

test('a client that half-closes the connection after the request gets its response', async (t) => {
  const socket = await connect(t, await listening(t));
  socket.end('GET /v1/status HTTP/1.0\r\n\r\n');
  assert.match(await textFrom(socket), /^HTTP\/1\.1 200/);
});

/** All that the server sends until it closes the connection. */
async function textFrom(socket: Socket): Promise<string> {
  let text = '';
  for await (const chunk of socket.setEncoding('utf8')) text += chunk;
  return text;
}

test('the server answers many concurrent clients', async (t) => {
  const path = await listening(t);
  const answers = await Promise.all(Array.from({ length: 60 }, () => ask(path, '/v1/status')));
  assert.ok(answers.every(({ code }) => code === 200));
});

test('a client cannot fill the queue over one connection, and one that would keep its connection opens another', async (t) => {
  let made = 0;
  const documents: Documents = {
    '/v1/status': () => {
      made += 1;
      return { made };
    },
  };
  const path = await listening(t, documents);
  const socket = await connect(t, path);
  socket.resume();
  const asked = Array.from(
    { length: 1_000 },
    (_, index) => `GET /v1/status?${index} HTTP/1.1\r\nHost: x\r\n\r\n`,
  );
  socket.write(asked.join(''));
  await closed(socket);
  assert.equal(made, 1);
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  t.after(() => agent.destroy());
  const answers = await Promise.all([1, 2, 3].map((index) => ask(path, `/v1/status?${index}`, { agent })));
  assert.deepEqual(
    answers.map(({ code, body }) => [code, JSON.parse(body).made]),
    [
      [200, 2],
      [200, 3],
      [200, 4],
    ],
  );
});

/** Sends a request with a body. Resolves with the status and the response. */
function post(socketPath: string, path: string, body: string, options: RequestOptions = {}): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const asked = request({ socketPath, path, agent: false, method: 'POST', ...options }, (response) => {
      let text = '';
      response.setEncoding('utf8');
      response.on('data', (chunk: string) => {
        text += chunk;
      });
      response.on('end', () => resolve({ code: response.statusCode, body: text, headers: response.headers }));
      response.on('error', reject);
    });
    asked.on('error', reject);
    asked.end(body);
  });
}

test('the server runs a command only for POST, and returns its result', async (t) => {
  let runs = 0;
  const drain = (): unknown => {
    runs += 1;
    return { runs };
  };
  const documents: Documents = { '/v1/drain': () => ({ drained: runs > 0 }) };
  const path = await listening(t, documents, { commands: { '/v1/drain': drain, '/v1/undrain': drain } });
  for (const body of ['', '{}', ' {}\n']) assert.equal((await post(path, '/v1/drain', body)).code, 200);
  assert.deepEqual(JSON.parse((await post(path, '/v1/drain?force', '')).body), { runs: 4 });
  assert.deepEqual(JSON.parse((await ask(path, '/v1/drain')).body), { drained: true });
  const get = await ask(path, '/v1/undrain');
  assert.deepEqual([get.code, get.headers['allow']], [405, 'POST']);
  const put = await ask(path, '/v1/drain', { method: 'PUT' });
  assert.deepEqual([put.code, put.headers['allow']], [405, 'GET, HEAD, POST']);
  assert.deepEqual(JSON.parse((await post(path, '/v1/rebalance', '')).body).paths, [
    '/v1/drain',
    '/v1/undrain',
  ]);
  assert.equal(runs, 4);
});

test('the server refuses a command with a body of any size and does not run it', async (t) => {
  let runs = 0;
  const commands = {
    '/v1/drain': () => {
      runs += 1;
    },
  };
  const path = await listening(t, STATUS, { commands });
  const short = await post(path, '/v1/drain', '{"force":true}');
  assert.deepEqual(
    [short.code, JSON.parse(short.body)],
    [400, { error: 'expected no body, got "{\\"force\\":true}"' }],
  );
  const socket = await connect(t, path);
  socket.write('POST /v1/drain HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000000\r\n\r\n');
  socket.write(Buffer.alloc(1_000_000, 'x'));
  const [first] = await once(socket, 'data');
  assert.match(String(first), /^HTTP\/1\.1 400 /);
  const broken = await connect(t, path);
  broken.write('POST /v1/drain HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{');
  broken.destroy();
  assert.equal((await ask(path, '/v1/status')).code, 200);
  assert.equal(runs, 0);
});

test('the server returns a refusal as text with its status, and does not log it', async (t) => {
  const logger: Logger = { ...SILENT_LOGGER, error: () => assert.fail('logged') };
  const refuse = (): never => {
    throw new ControlRefusal(409, 'gossip is not configured on this host');
  };
  const path = await listening(t, { '/v1/members': refuse }, { commands: { '/v1/drain': refuse }, logger });
  for (const answer of [await ask(path, '/v1/members'), await post(path, '/v1/drain', '')]) {
    assert.deepEqual(
      [answer.code, JSON.parse(answer.body)],
      [409, { error: 'gossip is not configured on this host' }],
    );
  }
});

test('the server passes the query to the document', async (t) => {
  const path = await listening(t, { '/v1/explain': (query) => ({ subject: query.get('subject') }) });
  const answer = await ask(path, '/v1/explain?subject=default%2Fweb&x=1');
  assert.deepEqual(JSON.parse(answer.body), { subject: 'default/web' });
});

test('responses escape control characters, and keep their value for a parser', async (t) => {
  const text = 'a\u009b\u202e';
  const refuse = () => {
    throw new ControlRefusal(404, text);
  };
  const path = await listening(t, { '/v1/status': () => ({ error: text }), '/v1/explain': refuse });
  for (const route of ['/v1/status', '/v1/explain']) {
    const { body } = await ask(path, route);
    assert.match(body, /^[ -~]+\n$/);
    assert.equal(JSON.parse(body).error, text);
  }
});
