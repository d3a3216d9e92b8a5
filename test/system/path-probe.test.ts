import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import type { Ip } from '../../src/lib/ip.ts';
import { probeTcpPath } from '../../src/sys/sockets/path-probe.ts';

test('probeTcpPath() counts a connection that was accepted while lbd stalled beyond the timeout', async (t) => {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  // From this phase of the event loop, timers run before the next poll.
  await new Promise(setImmediate);
  const result = probeTcpPath('127.0.0.1' as Ip, (server.address() as AddressInfo).port);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_500);
  assert.equal(await result, 'accepted');
});
