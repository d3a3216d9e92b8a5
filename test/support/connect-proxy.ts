import assert from 'node:assert/strict';
import { connect, createServer, type Server } from 'node:net';

/** The part of a proxy that handles CONNECT. */
export async function connectProxy(): Promise<{
  port: number;
  tunnels: () => number;
  close: () => Promise<void>;
}> {
  let tunnels = 0;
  const sockets = new Set<{ destroy(): void }>();
  const server: Server = createServer((socket) => {
    sockets.add(socket);
    socket.on('error', () => socket.destroy());
    socket.once('data', (head) => {
      const target = /^CONNECT ([^:]+):(\d+) /.exec(head.toString('latin1'));
      if (target === null) return socket.destroy();
      tunnels++;
      const upstream = connect(Number(target[2]), target[1]);
      sockets.add(upstream);
      upstream.on('error', () => socket.destroy());
      upstream.on('connect', () => {
        socket.write('HTTP/1.1 200 OK\r\n\r\n');
        socket.pipe(upstream).pipe(socket);
      });
      return undefined;
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  assert.ok(address !== null && typeof address === 'object');
  return {
    port: address.port,
    tunnels: () => tunnels,
    close: () =>
      new Promise((resolve) => {
        for (const socket of sockets) socket.destroy();
        server.close(() => resolve());
      }),
  };
}
