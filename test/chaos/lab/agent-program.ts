/** `node agent-program.ts IP...`: a server at these addresses, and a client that takes a `Call` per line of JSON. */

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { familyOf, POD_PORT } from '../plan/addresses.ts';
import type { Call, Connect, Reply } from './agent.ts';

const CONNECT_TIMEOUT_MS = 1_500;
/** Allows for several retransmissions. */
const REUSE_TIMEOUT_MS = 10_000;

const addresses = process.argv.slice(2);
const kept = new Map<number, Socket>();
let flows = 0;

const udpSocket = (ip: string) => createSocket(familyOf(ip) === 'v4' ? 'udp4' : 'udp6');
const ignore = () => {};

async function serve(server: string): Promise<void> {
  const udp = udpSocket(server);
  udp.on('message', (_, { address, port }) =>
    udp.send(JSON.stringify({ server, peer: address }), port, address, ignore),
  );
  await once(udp.bind(POD_PORT, server), 'listening');
  const tcp = createServer((socket) =>
    socket
      .on('error', ignore)
      .on('data', () => socket.write(JSON.stringify({ server, peer: socket.remoteAddress }))),
  );
  await once(tcp.listen(POD_PORT, server), 'listening');
}

async function ask(socket: Socket | undefined, timeoutMs: number): Promise<Reply> {
  if (socket === undefined || socket.destroyed) return { error: 'closed' };
  socket.write('?');
  const [data] = await once(socket, 'data', { signal: AbortSignal.timeout(timeoutMs) });
  return JSON.parse(data);
}

async function askByTcp({ ip, port, from, keepAs, timeoutMs = CONNECT_TIMEOUT_MS }: Connect): Promise<Reply> {
  const socket = connect({ host: ip, port, localAddress: from }).on('error', ignore);
  try {
    return await ask(socket, timeoutMs);
  } finally {
    if (keepAs === undefined) socket.destroy();
    else kept.set(keepAs, socket);
  }
}

async function askByUdp({ ip, port, timeoutMs = CONNECT_TIMEOUT_MS }: Connect): Promise<Reply> {
  await using socket = udpSocket(ip).on('error', ignore);
  // A random source port could match the conntrack entry of an earlier flow.
  await once(socket.bind(10_000 + (flows++ % 50_000)), 'listening');
  socket.once('connect', () => socket.send('?')).connect(port, ip);
  const [data] = await once(socket, 'message', { signal: AbortSignal.timeout(timeoutMs) });
  return JSON.parse(data);
}

async function execute(call: Call): Promise<Reply> {
  switch (call.kind) {
    case 'connect':
      return call.protocol === 'UDP' ? askByUdp(call) : askByTcp(call);
    case 'reuse':
      return ask(kept.get(call.kept), REUSE_TIMEOUT_MS);
    case 'close':
      kept.get(call.kept)?.destroy();
      kept.delete(call.kept);
      return {};
    case 'resolve': {
      // The module opens packet sockets, which most agents do not need.
      const { resolve } = await import('./resolver.ts');
      return { macs: await resolve(call.ip, addresses) };
    }
  }
}

await Promise.all(addresses.map(serve));
console.log('listening');
createInterface(process.stdin).on('line', async (line) => {
  const { id, call } = JSON.parse(line);
  const reply = await execute(call).catch((error) => ({
    error: error.name === 'AbortError' ? 'timeout' : (error.code ?? String(error)),
  }));
  console.log(JSON.stringify({ id, reply }));
});
