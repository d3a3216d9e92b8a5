import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { boundedRequest, HttpSizeError, HttpTimeoutError } from '../../../src/sys/http-request.ts';

const LIMITS = { timeoutMs: 20_000, maxBytes: 1_000 };

/** `closed` resolves when the server's first connection closes. */
async function serve(t: TestContext, listener: RequestListener) {
  const closed = Promise.withResolvers<unknown>();
  const server = createServer(listener).on('connection', (socket) => socket.on('close', closed.resolve));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`, closed: closed.promise };
}

test('boundedRequest() sends the method, headers and body, and returns any status with its text', async (t) => {
  const { url } = await serve(t, async (request, response) => {
    response.writeHead(409).end(`${request.method} ${request.headers.accept} ${await text(request)}`);
  });
  const response = await boundedRequest(url, {
    ...LIMITS,
    method: 'PUT',
    headers: { accept: 'a/b' },
    body: 'é',
  });
  assert.deepEqual(response, { status: 409, text: 'PUT a/b é' });
});

test('boundedRequest() times out when the server does not respond', async (t) => {
  const { url } = await serve(t, () => {});
  await assert.rejects(
    boundedRequest(url, { ...LIMITS, timeoutMs: 50 }),
    new HttpTimeoutError('no response within 50 ms'),
  );
});

test('a body that trickles does not extend the timeout', async (t) => {
  const { url, closed } = await serve(t, (_request, response) => {
    const timer = setInterval(() => response.write('x'), 10);
    response.on('close', () => clearInterval(timer));
  });
  await assert.rejects(boundedRequest(url, { ...LIMITS, timeoutMs: 300 }), HttpTimeoutError);
  await closed;
});

test('boundedRequest() accepts a body of maxBytes and rejects one more byte', async (t) => {
  const { url } = await serve(t, (_request, response) => response.end('12345'));
  assert.equal((await boundedRequest(url, { ...LIMITS, maxBytes: 5 })).text, '12345');
  await assert.rejects(boundedRequest(url, { ...LIMITS, maxBytes: 4 }), HttpSizeError);
});

test('onChunk receives the body instead of the response, and nothing beyond maxBytes', async (t) => {
  const { url } = await serve(t, (_request, response) => response.end('12345'));
  let received = '';
  const onChunk = (chunk: Buffer): void => {
    received += chunk;
  };
  assert.deepEqual(await boundedRequest(url, { ...LIMITS, onChunk }), { status: 200, text: '' });
  await assert.rejects(boundedRequest(url, { ...LIMITS, maxBytes: 4, onChunk }), HttpSizeError);
  assert.equal(received, '12345');
});

test('boundedRequest() rejects when the connection is reset, before or within the body', async (t) => {
  const early = await serve(t, ({ socket }) => socket.resetAndDestroy());
  await assert.rejects(boundedRequest(early.url, LIMITS), { code: 'ECONNRESET' });
  const late = await serve(t, ({ socket }, response) => response.write('x', () => socket.destroy()));
  await assert.rejects(boundedRequest(late.url, LIMITS), { code: 'ECONNRESET' });
});

test('shouldReadBody can abort a response whose body never ends', async (t) => {
  const { url, closed } = await serve(t, (_request, response) => response.writeHead(503).write('x'));
  const response = await boundedRequest(url, { ...LIMITS, shouldReadBody: (status) => status === 200 });
  assert.deepEqual(response, { status: 503, text: '' });
  await closed;
});

test('destroying the agent aborts a request in progress', async (t) => {
  const agent = new Agent();
  const { url } = await serve(t, () => agent.destroy());
  await assert.rejects(boundedRequest(url, { ...LIMITS, agent }), { code: 'ECONNRESET' });
});
