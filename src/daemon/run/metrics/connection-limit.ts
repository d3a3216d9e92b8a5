import type { Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { assert } from '../../../lib/assert.ts';

type Connection = { readonly socket: Socket; readonly client: string; response?: ServerResponse | undefined };

/**
 * Limits a server's open connections by evicting an old one for each new one, so that idle or slow clients cannot lock others out.
 *
 * The client IP with the most connections loses one. Idle connections go first, then slow readers, oldest first. If all are waiting
 * for a response, the newest goes, because it has waited least.
 */
export function limitConnections(server: Server, maxConnections: number): void {
  // The open connections, oldest first.
  const connections = new Map<Socket, Connection>();
  server.on('connection', (socket: Socket) => {
    if (connections.size >= maxConnections) {
      const victim = chooseVictim([...connections.values()]);
      connections.delete(victim.socket);
      victim.socket.destroy();
    }
    connections.set(socket, { socket, client: socket.remoteAddress ?? '' });
    socket.once('close', () => connections.delete(socket));
  });
  server.on('request', ({ socket }, response) => {
    const connection = connections.get(socket);
    if (connection === undefined) return;
    connection.response = response;
    response.once('close', () => {
      connection.response = undefined;
    });
  });
}

function chooseVictim(connections: readonly Connection[]): Connection {
  const counts = new Map<string, number>();
  for (const { client } of connections) counts.set(client, (counts.get(client) ?? 0) + 1);
  const highestCount = Math.max(...counts.values());
  const ofBusiestClient = connections.filter(({ client }) => counts.get(client) === highestCount);
  const victim =
    ofBusiestClient.find(({ response }) => response === undefined) ??
    ofBusiestClient.find(({ response }) => response?.headersSent) ??
    ofBusiestClient.at(-1);
  assert(victim !== undefined, 'a server at its limit has connections');
  return victim;
}
