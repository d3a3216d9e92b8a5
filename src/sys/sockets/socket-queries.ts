import { readdirSync, statSync } from 'node:fs';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { AF_INET, AF_INET6, AF_NETLINK, NETLINK_SOCK_DIAG, SOCK_RAW } from '../constants.ts';
import { isSystemError } from '../system-error.ts';
import { readProcSockets } from './proc-sockets.ts';
import { sockaddrNetlink } from './sockaddr.ts';
import { RawSocket } from './socket.ts';
import {
  decodeSockets,
  encodeSocketDestroy,
  encodeSocketLookup,
  encodeSocketQuery,
  type SocketQuery,
  type SocketRow,
} from './socket-table.ts';

/** Lists this host's sockets that match the query. Empty if the kernel rejects a query for TCP. */
export function socketsOf(query: SocketQuery): readonly SocketRow[] {
  const rows = sendRequests([encodeSocketQuery(query)]);
  if (rows.length > 0 || query.protocol !== 'udp') return rows;
  // The kernel may lack CONFIG_INET_UDP_DIAG, as on the Raspberry Pi 5. /proc shows neither a socket's NIC nor its ID.
  const key = { family: query.family === 'v4' ? AF_INET : AF_INET6, id: new Uint8Array(0) };
  return readProcSockets('udp', query.family)
    .filter(({ local }) => query.port === 'any' || local.port === query.port)
    .map((socket) => ({ ...socket, ifIndex: 0, isEstablished: socket.remote.port !== 0, key }));
}

/** Whether a TCP connection that `socketsOf()` has listed is still established. The kernel does not scan its sockets for this. */
export function isStillEstablished(socket: SocketRow): boolean {
  return sendRequests([encodeSocketLookup(socket)]).some(({ isEstablished }) => isEstablished);
}

/** Whether this process has a descriptor for the socket. False if its descriptors cannot be listed. */
export function isOwnSocket({ inode }: SocketRow): boolean {
  try {
    return readdirSync('/proc/self/fd').some((fd) => {
      const stats = statSync(`/proc/self/fd/${fd}`, { throwIfNoEntry: false });
      return stats?.isSocket() === true && stats.ino === inode;
    });
  } catch {
    return false;
  }
}

/**
 * Resets the TCP connections on these local IPs and returns their number. Call it before removing the IPs, or the kernel cannot send
 * the resets. Needs CONFIG_INET_DIAG_DESTROY. The kernel scans all sockets once per family, which takes 10 ms for 100,000.
 */
export function resetConnections(local: readonly Ip[]): number {
  const v4 = local.filter((ip) => familyOf(ip) === 'v4');
  const rows = [
    ...(v4.length === 0 ? [] : socketsOf({ protocol: 'tcp', local: v4, family: 'v4' })),
    ...(local.length === 0 ? [] : socketsOf({ protocol: 'tcp', local, family: 'v6' })),
  ];
  if (rows.length > 0) sendRequests(rows.map(encodeSocketDestroy));
  return rows.length;
}

function sendRequests(requests: readonly Uint8Array[]): readonly SocketRow[] {
  const rows: SocketRow[] = [];
  let socket: RawSocket | undefined;
  try {
    socket = new RawSocket(AF_NETLINK, SOCK_RAW, NETLINK_SOCK_DIAG);
    socket.startPolling({
      onDatagrams: (datagrams) => rows.push(...datagrams.flatMap(({ bytes }) => decodeSockets(bytes))),
      onThrow(thrown) {
        throw thrown;
      },
    });
    // The kernel produces its replies within the send and receive calls, so there is no need to wait.
    for (const request of requests)
      if (socket.send(request, sockaddrNetlink()) === 'sent') socket.deliverNow();
  } catch (error) {
    if (!isSystemError(error)) throw error;
  } finally {
    socket?.close();
  }
  return rows;
}
