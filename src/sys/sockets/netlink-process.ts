/**
 * Finds the process behind a netlink port ID, from /proc. A process's first netlink socket gets the pid as its port ID
 * (netlink_autobind in net/netlink/af_netlink.c, in the process's pid namespace), and libnl puts the pid in the lower 22 bits. Other
 * port IDs reveal nothing. A short-lived program such as `ip` has usually exited before the lookup.
 */

import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { join } from 'node:path';

const PID_MASK = 0x3f_ffff;
const NETLINK_ROUTE = '0';

/** Names the process with this netlink port ID, such as `NetworkManager (pid 812)`. Undefined for port 0, which is the kernel. */
export function netlinkProcess(portId: number, proc = '/proc'): string | undefined {
  if (portId === 0) return undefined;
  const inode = socketInodeOf(portId, proc);
  // A port ID with the top bit set was picked by the kernel (netlink_autobind) and contains no pid.
  const pid = portId >>> 31 === 1 ? undefined : portId & PID_MASK;
  if (pid === undefined || pid === 0) return `netlink port ${portId}`;
  if (inode === undefined) return pid === portId ? `pid ${pid}, which has exited` : `netlink port ${portId}`;
  const name = mayOwnSocket(pid, inode, proc) ? processNameOf(pid, proc) : undefined;
  if (name !== undefined) return `${name} (pid ${pid})`;
  return pid === portId ? `pid ${pid}` : `netlink port ${portId}`;
}

/** The inode of the rtnetlink socket with this port ID; undefined if the socket is closed. */
function socketInodeOf(portId: number, proc: string): string | undefined {
  const lines = readIfPossible(join(proc, 'net/netlink'))?.split('\n') ?? [];
  for (const line of lines.slice(1)) {
    const fields = line.trim().split(/\s+/);
    if (fields[1] === NETLINK_ROUTE && fields[2] === String(portId)) return fields.at(-1);
  }
  return undefined;
}

/** Whether the process has the socket open. Also true if this user may not list the process's descriptors. */
function mayOwnSocket(pid: number, inode: string, proc: string): boolean {
  const directory = join(proc, String(pid), 'fd');
  try {
    return readdirSync(directory).some((fd) => symlinkTargetOf(join(directory, fd)) === `socket:[${inode}]`);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EACCES';
  }
}

function symlinkTargetOf(path: string): string | undefined {
  try {
    return readlinkSync(path);
  } catch {
    return undefined;
  }
}

function processNameOf(pid: number, proc: string): string | undefined {
  return readIfPossible(join(proc, String(pid), 'comm'))?.trim();
}

function readIfPossible(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
