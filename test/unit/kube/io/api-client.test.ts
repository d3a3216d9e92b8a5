import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { ApiClient } from '../../../../src/kube/io/api-client.ts';
import { now } from '../../../../src/kube/io/get-once.ts';
import { SecretFilter } from '../../../../src/lib/text/secret-filter.ts';

const LIST = { verb: 'list', resource: 'services', method: 'GET', path: '/api/v1/services' } as const;

/** A client of a server that sends `body` as gzip to those who ask for it, and an empty body to others. */
async function clientOf(t: TestContext, body: Buffer, status = 200): Promise<ApiClient> {
  const server = createServer(({ headers }, response) => {
    if (headers['accept-encoding'] !== 'gzip') return void response.end();
    response.writeHead(status, { 'content-encoding': 'gzip' }).end(body);
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close());
  const url = new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const credentials = {
    filter: new SecretFilter([]),
    anonymousReason: undefined,
    current: async () => ({ server: url, headers: {}, agent: new Agent() }),
    reloadAfterRejection: async () => false,
    closeIdle: () => {},
  };
  return new ApiClient(credentials, now);
}

test('the size limit applies to the decompressed body', async (t) => {
  const text = '{"items":[]}'.padEnd(100_000);
  const client = await clientOf(t, gzipSync(text));
  assert.deepEqual(await client.request({ ...LIST, maxBytes: text.length }), { items: [] });
  await assert.rejects(client.request({ ...LIST, maxBytes: text.length - 1 }), /more than 99999 bytes/);
});

test('a body that expands to gigabytes is refused', async (t) => {
  const member = gzipSync(Buffer.alloc(1_024 * 1_024, ' '));
  const client = await clientOf(t, Buffer.concat(Array.from({ length: 8_192 }, () => member)));
  await assert.rejects(client.request(LIST), /more than 33554432 bytes/);
});

test('a damaged or cut compressed body is an error', async (t) => {
  for (const body of [Buffer.from('{}'), gzipSync('{"items":[]}').subarray(0, -4)])
    await assert.rejects((await clientOf(t, body)).request(LIST), /not valid gzip/);
});

test('a compressed error response is read', async (t) => {
  const client = await clientOf(t, gzipSync('{"message":"try later"}'), 503);
  await assert.rejects(client.request(LIST), /503 try later/);
});

test('a watch does not ask for compression', async (t) => {
  const client = await clientOf(t, gzipSync('{}'), 503);
  await client.watch({ ...LIST, verb: 'watch' }, { opened: () => {}, line: assert.fail });
});
