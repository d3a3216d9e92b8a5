/** Reads the running processes and the listening sockets from /proc. */

import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { join } from 'node:path';
import { type Ip, ipFromBytes } from '../../lib/ip.ts';

export type Program = { readonly pid: number; readonly name: string; readonly command: string };

/** The most processes that doctor reads from /proc: far more than a host normally runs. */
const MAX_PROCESSES = 50_000;

export function runningPrograms(root = '/proc'): readonly Program[] {
  const pids = listDirectory(root).filter((name) => /^\d+$/.test(name));
  return pids.slice(0, MAX_PROCESSES).flatMap((pid) => {
    const name = readText(join(root, pid, 'comm')).trim();
    const command = readText(join(root, pid, 'cmdline'))
      .replaceAll('\0', ' ')
      .trim();
    return name === '' ? [] : [{ pid: Number(pid), name, command }];
  });
}

export type Listener = {
  readonly protocol: 'UDP' | 'TCP';
  readonly ip: Ip;
  readonly port: number;
  readonly uid: number;
  /** The socket's inode, which identifies it in /proc/PID/fd. */
  readonly inode: string;
};

const TCP_LISTEN = '0A';

/** This host's listening sockets. Any user may list them, but not see which process owns them. */
export function listeners(root = '/proc'): readonly Listener[] {
  return (['udp', 'udp6', 'tcp', 'tcp6'] as const).flatMap((procFile) => {
    const protocol = procFile.startsWith('udp') ? 'UDP' : 'TCP';
    const [, ...lines] = readText(join(root, 'self/net', procFile)).split('\n');
    return lines.flatMap((line): readonly Listener[] => {
      const [, local = '', , state, , , , uid, , inode = ''] = line.trim().split(/\s+/);
      const [, ipHex = '', portHex = ''] = /^([\dA-F]{8}|[\dA-F]{32}):(\w+)$/.exec(local) ?? [];
      const port = Number.parseInt(portHex, 16);
      if (Number.isNaN(port) || (protocol === 'TCP' && state !== TCP_LISTEN)) return [];
      // The kernel prints each 32-bit word in host byte order, which is little-endian on amd64 and arm64.
      const ip = ipFromBytes(Buffer.from(ipHex, 'hex').swap32());
      return ip === undefined ? [] : [{ protocol, ip, port, uid: Number(uid), inode }];
    });
  });
}

/** The process that owns a socket; undefined if this user may not inspect it. */
export function ownerOf(inode: string, programs: readonly Program[], root = '/proc'): Program | undefined {
  const link = `socket:[${inode}]`;
  return programs.find(({ pid }) => {
    const directory = join(root, String(pid), 'fd');
    return listDirectory(directory).some((fd) => tryRead(() => readlinkSync(join(directory, fd))) === link);
  });
}

function listDirectory(directory: string): readonly string[] {
  return tryRead(() => readdirSync(directory)) ?? [];
}

function readText(path: string): string {
  return tryRead(() => readFileSync(path, 'utf8')) ?? '';
}

/** Undefined if the read fails, because the process has exited or belongs to another user. */
function tryRead<Value>(read: () => Value): Value | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
