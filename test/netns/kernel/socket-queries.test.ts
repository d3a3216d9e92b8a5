import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { test } from 'node:test';

import type { Ip } from '../../../src/lib/ip.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { resetConnections } from '../../../src/sys/sockets/socket-queries.ts';
import { enterOwnNamespace, ip, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

test('resetConnections() ends those with any of the addresses, and no others', { skip: SKIP }, async (t) => {
  ip('link set lo up');
  ip('-6 addr add fd77::1/128 dev lo nodad');
  const accepted: Socket[] = [];
  const server = createServer((socket) => accepted.push(socket.on('error', () => {}))).listen(80, '::');
  await once(server, 'listening');
  const hosts = ['127.0.0.1', '127.0.0.2', '127.0.0.3', 'fd77::1', '::1'];
  const clients: Socket[] = [];
  for (const host of hosts) {
    const client = connect({ host, port: 80, localAddress: host }).on('error', () => {});
    await once(client, 'connect');
    clients.push(client);
  }
  t.after(() => {
    server.close();
    for (const socket of [...clients, ...accepted]) socket.destroy();
  });
  const ended = ['127.0.0.1', '127.0.0.3', 'fd77::1'];
  const ends = clients.flatMap((client, index) =>
    ended.includes(hosts[index] ?? '') ? [new Promise((resolve) => client.once('close', resolve))] : [],
  );
  resetConnections(ended as Ip[]);
  await Promise.all(ends);
  assert.deepEqual(
    hosts.filter((_, index) => clients[index]?.destroyed === false),
    ['127.0.0.2', '::1'],
  );
  assert.equal(resetConnections([]), 0);
});

// Each query makes the kernel go through all its sockets.
test('the kernel gets one query for each family, however many addresses there are', { skip: SKIP }, (t) => {
  const { mock: sent } = t.mock.method(RawSocket.prototype, 'send');
  const addresses = Array.from({ length: 8 }, (_, index) => `10.0.0.${index}` as Ip);
  resetConnections(addresses);
  assert.equal(sent.callCount(), 2, 'IPv6 sockets can have IPv4 addresses, too');
});
