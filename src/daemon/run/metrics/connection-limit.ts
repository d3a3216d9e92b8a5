import type { Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { assert } from '../../../lib/assert.ts';

type Connection = { readonly socket: Socket; readonly client: string; response?: ServerResponse | undefined };

/**
 * Limits a server's open connections by evicting an old one for each new one, so that idle or slow clients cannot lock others out.
 *
 * The victim comes from the client IP with the most connections: its oldest idle connection, else its oldest that is slow to read the
 * response. If all are waiting for a response, the newest is evicted, because it has waited least.
 */
export function limitConnections(server: Server, most: number): void {
  // In insertion order, so oldest first.
  const open = new Map<Socket, Connection>();
  server.on('connection', (socket: Socket) => {
    if (open.size >= most) {
      const spare = leastMissed([...open.values()]);
      open.delete(spare.socket);
      spare.socket.destroy();
    }
    open.set(socket, { socket, client: socket.remoteAddress ?? '' });
    socket.once('close', () => open.delete(socket));
  });
  server.on('request', ({ socket }, response) => {
    const connection = open.get(socket);
    if (connection === undefined) return;
    connection.response = response;
    response.once('close', () => {
      connection.response = undefined;
    });
  });
}

function leastMissed(open: readonly Connection[]): Connection {
  const counts = new Map<string, number>();
  for (const { client } of open) counts.set(client, (counts.get(client) ?? 0) + 1);
  const most = Math.max(...counts.values());
  const greedy = open.filter(({ client }) => counts.get(client) === most);
  const spare =
    greedy.find(({ response }) => response === undefined) ??
    greedy.find(({ response }) => response?.headersSent) ??
    greedy.at(-1);
  assert(spare !== undefined, 'a server at its limit has connections');
  return spare;
}
