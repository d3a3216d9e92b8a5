/** Reads the socket tables in /proc/net, which every kernel has. Large tables are much slower to read than through sock_diag(7). */

import { readFileSync } from 'node:fs';
import { type Family, ipFromBytes } from '../../lib/ip.ts';
import type { SocketRow } from './socket-table.ts';

export type ProcSocket = Pick<SocketRow, 'local' | 'remote' | 'uid' | 'inode'>;

const TCP_LISTEN = '0A';

/** Lists the listening TCP sockets, or all UDP sockets. `root` replaces /proc. */
export function readProcSockets(
  protocol: 'tcp' | 'udp',
  family: Family,
  root = '/proc',
): readonly ProcSocket[] {
  let table: string;
  try {
    table = readFileSync(`${root}/self/net/${protocol}${family === 'v6' ? '6' : ''}`, 'utf8');
  } catch {
    // A kernel without IPv6 has no tables for that family.
    return [];
  }
  return table.split('\n').flatMap((line) => {
    const [, localText = '', remoteText = '', state, , , , uid, , inode] = line.trim().split(/\s+/);
    if (protocol === 'tcp' && state !== TCP_LISTEN) return [];
    const [local, remote] = [parseEndpoint(localText), parseEndpoint(remoteText)];
    return local && remote ? [{ local, remote, uid: Number(uid), inode: Number(inode) }] : [];
  });
}

function parseEndpoint(text: string): ProcSocket['local'] | undefined {
  const [, ipHex = '', portHex = ''] = /^([\dA-F]{8}|[\dA-F]{32}):([\dA-F]{4})$/.exec(text) ?? [];
  // The kernel prints each 32-bit word in host byte order, which is little-endian on amd64 and arm64.
  const ip = ipFromBytes(Buffer.from(ipHex, 'hex').swap32());
  return ip === undefined ? undefined : { ip, port: Number.parseInt(portHex, 16) };
}
