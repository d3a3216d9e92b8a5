import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { request } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { test } from 'node:test';
import { makeAgent, type SocketFactory } from '../../../../../src/kube/io/credentials/agents.ts';

test("a tunnel is used although the server's handshake arrives before the request has the socket", async (context) => {
  const proxy = createServer().listen(0, '127.0.0.1');
  context.after(() => proxy.close());
  await once(proxy, 'listening');
  const server = 'https://127.0.0.1:6443';
  const agent = await makeAgent({
    server,
    proxyUrl: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`,
    tls: undefined,
    skipsVerification: true,
    serverName: undefined,
  });
  let tunnel: Socket | undefined;
  proxy.on('connect', (_, socket: Socket) => {
    tunnel = socket.on('error', () => {});
    tunnel.write('HTTP/1.1 200 OK\r\n\r\n');
  });
  const factory = agent as typeof agent & SocketFactory;
  const createSocket = factory.createSocket.bind(agent);
  factory.createSocket = (outgoing, options, done) =>
    createSocket(outgoing, options, (error, socket) => {
      // The first byte of a handshake record. On loopback, it has arrived when the write returns.
      tunnel?.write(Uint8Array.of(22));
      done(error, socket);
    });
  const outgoing = request(server, { agent }).on('error', () => {});
  context.after(() => {
    outgoing.destroy();
    tunnel?.destroy();
  });
  await assert.doesNotReject(once(outgoing, 'socket'));
});
