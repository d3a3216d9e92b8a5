/** Reads the running processes and the listening sockets from /proc. */

import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { join } from 'node:path';
import { BOTH_FAMILIES, type Ip } from '../../lib/ip.ts';
import { readProcSockets } from '../../sys/sockets/proc-sockets.ts';

export type Program = {
  readonly pid: number;
  readonly name: string;
  readonly command: string;
  /** Entries such as `NAME=value`. Only for kube-vip, which keeps its settings there, and empty if this user may not read them. */
  readonly environment?: readonly string[];
};

export const KUBE_VIP = 'kube-vip';

/** The most processes that doctor reads from /proc: far more than a host normally runs. */
const MAX_PROCESSES = 50_000;

export function runningPrograms(root = '/proc'): readonly Program[] {
  const pids = listDirectory(root).filter((name) => /^\d+$/.test(name));
  return pids.slice(0, MAX_PROCESSES).flatMap((pid) => {
    const name = readText(join(root, pid, 'comm')).trim();
    const command = readText(join(root, pid, 'cmdline'))
      .replaceAll('\0', ' ')
      .trim();
    const environment =
      name === KUBE_VIP &&
      readText(join(root, pid, 'environ'))
        .split('\0')
        .filter(Boolean);
    return name === '' ? [] : [{ pid: Number(pid), name, command, ...(environment && { environment }) }];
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

/** This host's listening sockets. Any user may list them, but not see which process owns them. */
export function listeners(root = '/proc'): readonly Listener[] {
  return (['UDP', 'TCP'] as const).flatMap((protocol) =>
    BOTH_FAMILIES.flatMap((family) => readProcSockets(protocol === 'UDP' ? 'udp' : 'tcp', family, root)).map(
      ({ local, uid, inode }) => ({ protocol, ...local, uid, inode: String(inode) }),
    ),
  );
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
