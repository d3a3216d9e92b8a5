import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';
import type { Ip } from '../../../../src/lib/ip.ts';
import { isLocalPortOpen } from '../../../../src/sys/sockets/port-probe.ts';

for (const [host, type] of [
  ['127.0.0.1', 'udp4'],
  ['::1', 'udp6'],
] as const)
  test(`isLocalPortOpen() distinguishes an open port of ${host} from a closed port`, async () => {
    const ip = host as Ip;
    const server = createServer().listen(0, host);
    await once(server, 'listening');
    const address = server.address();
    assert.ok(typeof address === 'object' && address !== null);
    assert.equal(await isLocalPortOpen(ip, 'TCP', address.port), true);
    server.close();
    await once(server, 'close');
    assert.equal(await isLocalPortOpen(ip, 'TCP', address.port), false);

    const socket = createSocket(type).bind(0, host);
    await once(socket, 'listening');
    const { port } = socket.address();
    assert.equal(await isLocalPortOpen(ip, 'UDP', port), true);
    socket.close();
    await once(socket, 'close');
    assert.equal(await isLocalPortOpen(ip, 'UDP', port), false);
  });
