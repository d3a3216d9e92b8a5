import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { createServer, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Connection, type ConnectionTarget } from '../../../../src/bgp/io/connection.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { AF_INET, AF_UNIX, SOCK_STREAM } from '../../../../src/sys/constants.ts';
import { sockaddrInet } from '../../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../../src/sys/sockets/socket.ts';
import { unixAddress } from '../../sys/support.ts';

type Pair = {
  readonly connection: Connection;
  readonly peer: Socket;
  readonly received: readonly string[];
  readonly closed: Promise<string>;
};

function targetOf(port: number): ConnectionTarget {
  return {
    ip: '127.0.0.1' as Ip,
    port,
    scopeId: 0,
    source: undefined,
    password: new Uint8Array(0),
    ttlSecurity: false,
  };
}

/** A connection to a peer that reads nothing. */
async function connectedPair(context: TestContext): Promise<Pair> {
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  context.after(() => server.close());
  const place = server.address();
  assert.ok(typeof place === 'object' && place !== null);
  const received: string[] = [];
  const connected = Promise.withResolvers<void>();
  const closed = Promise.withResolvers<string>();
  const accepted = once(server, 'connection');
  const connection = Connection.open(targetOf(place.port), {
    onConnected: connected.resolve,
    onData: (bytes) => received.push(Buffer.from(bytes).toString()),
    onDrained() {},
    onClosed: closed.resolve,
  });
  const [peer] = (await accepted) as [Socket];
  await connected.promise;
  return { connection, peer, received, closed: closed.promise };
}

test('Connection reads the last message of a peer that resets the connection, also when a write fails first', async (context) => {
  const { connection, peer, received, closed } = await connectedPair(context);
  connection.send(Buffer.from('unread'));
  // Closing with unread data resets the connection. All in one turn, so that lbd writes before it reads.
  peer.write('the reason');
  peer.destroy();
  connection.send(Buffer.from('too late'));
  assert.match(await closed, /connection reset by peer|broken pipe/);
  assert.deepEqual(received, ['the reason']);
});

test('Connection gives the reason of a failure as text', async (context) => {
  // A reserved port without a listener.
  const bound = new RawSocket(AF_INET, SOCK_STREAM);
  context.after(() => bound.close());
  bound.bind(sockaddrInet(Uint8Array.of(127, 0, 0, 1), 0));
  const closed = Promise.withResolvers<string>();
  const silent = () => {};
  Connection.open(targetOf(Buffer.from(bound.localAddress()).readUInt16BE(2)), {
    onConnected: silent,
    onData: silent,
    onDrained: silent,
    onClosed: closed.resolve,
  });
  assert.equal(await closed.promise, 'connection refused');
});

test('Connection does not read from its descriptor after closing it, because the number may be reused', async (context) => {
  const { connection, peer, closed } = await connectedPair(context);
  const read = context.mock.method(fs, 'readSync');
  syncBuiltinESMExports();
  context.after(() => {
    read.mock.restore();
    syncBuiltinESMExports();
  });
  peer.end();
  let isOver = false;
  void closed.then(() => {
    isOver = true;
  });
  // One of these comes after Node.js has closed the descriptor and before it says so.
  for (; !isOver; await setImmediate()) connection.send(Buffer.from('keepalive'));
  assert.equal(read.mock.callCount(), 0);
});

test('Connection works without a password on a kernel without TCP MD5, and closes if a password is set', async (context) => {
  // As the kernel without TCP MD5 does, a unix socket refuses the option.
  const pair = async () => {
    const path = `\0lbd-test-${process.pid}-${Math.random()}`;
    const server = createServer().listen(path);
    await once(server, 'listening');
    context.after(() => server.close());
    const raw = new RawSocket(AF_UNIX, SOCK_STREAM);
    const accepted = once(server, 'connection');
    raw.connect(unixAddress(path.replace('\0', '@')));
    const [peer] = (await accepted) as [Socket];
    const closed = Promise.withResolvers<string>();
    const received = once(peer, 'data');
    const silent = () => {};
    const connection = Connection.adopt(raw.release(), {
      onConnected: silent,
      onData: silent,
      onDrained: silent,
      onClosed: closed.resolve,
    });
    context.after(() => connection.closeSilently());
    return { connection, received, closed: closed.promise };
  };
  const plain = await pair();
  plain.connection.setPassword(targetOf(179));
  plain.connection.send(Buffer.from('on'));
  assert.equal(String(await plain.received), 'on');
  const secured = await pair();
  secured.connection.setPassword({ ...targetOf(179), password: Buffer.from('secret') });
  assert.match(await secured.closed, /setsockopt\(.*TCP_MD5SIG/);
});
