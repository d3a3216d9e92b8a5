import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { after, before, describe, test } from 'node:test';
import { ApiClient, ApiError } from '../../../src/kube/io/api-client.ts';
import { Credentials } from '../../../src/kube/io/credentials/credentials.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { Harness, now } from './harness.ts';

/** A host that was suspended while it connected may have lost the Lease by the time the connection is open. */
describe('ApiClient.request()', () => {
  let harness: Harness;

  before(async () => {
    harness = await Harness.start();
  });
  after(() => harness.close());

  async function clientBehindGate() {
    const gate = await openGate(Number(new URL(harness.api.url).port));
    harness.closeWith(async () => {
      gate.close();
    });
    const path = harness.kubeconfig('admin', 'token', `https://127.0.0.1:${gate.port}`);
    const credentials = new Credentials({ path, context: undefined, logger: SILENT_LOGGER, now });
    harness.closeWith(async () => credentials.close());
    return { gate, client: new ApiClient(credentials, now) };
  }

  test('gives up on a handshake sooner than on a response', async () => {
    const { client } = await clientBehindGate();
    const request = { verb: 'get', resource: 'version', method: 'GET', path: '/version' } as const;
    await assert.rejects(client.request({ ...request, connectTimeoutMs: 50 }), /no response within 0.05 s/);
  });

  for (const { may, title } of [
    { may: false, title: 'sends nothing when the right to send is lost while the connection is made' },
    { may: true, title: 'sends when the right to send is still there' },
  ]) {
    test(title, async () => {
      const { gate, client } = await clientBehindGate();
      let maySend = true;
      const name = `asked-${may}`;
      const answer = client.request({
        verb: 'create',
        resource: 'namespaces',
        method: 'POST',
        path: '/api/v1/namespaces',
        body: { apiVersion: 'v1', kind: 'Namespace', metadata: { name } },
        maySend: () => maySend,
      });
      const outcome = answer.then(
        () => 'sent',
        (error: unknown) => error,
      );
      await gate.reached;
      maySend = may;
      gate.pass();
      const got = await outcome;
      if (may) assert.equal(got, 'sent');
      else assert.ok(got instanceof ApiError && got.failure.kind === 'withdrawn', String(got));
      const creates = harness.api.stats().requests['create namespaces']?.count ?? 0;
      assert.equal(creates, may ? 1 : 0);
      // A request that was not sent says nothing about the server.
      assert.equal(client.reachability.error, undefined);
    });
  }

  test('opens no connection if maySend() returns false', async () => {
    const { gate, client } = await clientBehindGate();
    const request = { verb: 'list', resource: 'nodes', method: 'GET', path: '/api/v1/nodes' } as const;
    gate.pass();
    await assert.rejects(client.request({ ...request, maySend: () => false }), /not sent/);
    await client.request(request);
    assert.equal(gate.connections(), 1);
  });
});

/** A TCP port in front of `target` that holds back data until `pass()`. */
async function openGate(target: number) {
  const reached = Promise.withResolvers<void>();
  const passed = Promise.withResolvers<void>();
  let connections = 0;
  const server = createServer((socket) => {
    connections += 1;
    reached.resolve();
    socket.on('error', () => {});
    passed.promise.then(() => {
      const inner = connect(target, '127.0.0.1');
      inner.on('error', () => {});
      socket.pipe(inner).pipe(socket);
    });
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  return {
    port,
    reached: reached.promise,
    pass: passed.resolve,
    connections: () => connections,
    close: () => server.close(),
  };
}
