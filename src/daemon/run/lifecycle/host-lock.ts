import { closeSync, readFileSync, statSync } from 'node:fs';
import { createServer, type Server, Socket } from 'node:net';
import { dirname } from 'node:path';
import { assert } from '../../../lib/assert.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { AF_UNIX, SO_PEERCRED, SOCK_STREAM, SOL_SOCKET } from '../../../sys/constants.ts';
import { makeDirectory } from '../../../sys/files/directory.ts';
import { openPrivateStateFile } from '../../../sys/files/state-file.ts';
import { loadNative } from '../../../sys/native.ts';
import { sockaddrUnix } from '../../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';

/**
 * Allows only one lbd per host. Two would fight over the same VIPs, whatever their configuration, so the lock is per network
 * namespace. It has two parts, both released when the process exits:
 *
 *   file    a lock on one byte of a file that only root and user lbd can open. The network namespace's inode selects
 *           the byte, because several namespaces may share a file system.
 *   socket  an abstract unix socket. It is the only lock of lbd 0.1.0, and is also visible to an lbd in a container with another
 *           file system. Any local user or host-network container can bind its name, so it counts only if its process
 *           belongs to root or user lbd and replies with its pid, as every lbd does.
 */
export type HostLockPaths = {
  readonly file: string;
  /** The name of the abstract socket, without the leading NUL. */
  readonly socket: string;
};

const DEFAULT_PATHS: HostLockPaths = { file: '/var/lib/lbd/host-lock', socket: 'lbd.host-lock' };

/** Maximum number of concurrent clients of the lock socket. Further connections are closed without a reply. */
const MAX_CLIENTS = 16;
/** How long to wait for the lock socket's listener to send its pid. A running lbd replies at once. */
const REPLY_TIMEOUT_MS = 1_000;
const RETRY_MS = 10;
/** The most characters read from the lock socket. The reply is a pid, which is always shorter. */
const MAX_REPLY_LENGTH = 16;

export type HostLock = { release(): Promise<void> };

/** The process that listens on the lock socket. `pid` is 0 if it is in another PID namespace. */
type ListenerProcess = { readonly pid: number; readonly uid: number };
type ListenerReply = { readonly process: ListenerProcess; readonly reply: string };

/** Acquires the lock. Throws `LbdError` `host-lock.held` with the holder's pid if another lbd has it. Tests override `paths`. */
export async function acquireHostLock(logger: Logger, paths = DEFAULT_PATHS): Promise<HostLock> {
  const file = openLockFile(paths.file, logger);
  try {
    if (file !== undefined && loadNative().lockByte(file, netnsInode()) === 0)
      throw lockHeldError(loadNative().lockHolder(file, netnsInode()));
    const server = await bindLockSocket(paths, logger);
    return { release: () => release(file, server) };
  } catch (error) {
    if (file !== undefined) closeSync(file);
    throw error;
  }
}

/** The pid of the lbd that runs on this host: 0 if it is in another PID namespace, undefined if none runs. */
export async function hostLockHolder(paths = DEFAULT_PATHS): Promise<number | undefined> {
  const pid = lockFileHolderPid(paths.file);
  if (pid !== undefined) return pid;
  const holder = await socketHolder(paths.socket);
  return holder !== undefined && isLbd(holder, paths.file) ? holder.process.pid : undefined;
}

/** Opens the lock file. Returns undefined on failure, as on a read-only disk; the abstract socket is then the only lock. */
function openLockFile(path: string, logger: Logger): number | undefined {
  try {
    makeDirectory(dirname(path), 0o750);
    return openPrivateStateFile(path);
  } catch (error) {
    logger.warn({ file: path, error: errorText(error) }, 'host-lock.no-file');
    return undefined;
  }
}

function lockFileHolderPid(path: string): number | undefined {
  let file: number | undefined;
  try {
    file = openPrivateStateFile(path);
    const pid = loadNative().lockHolder(file, netnsInode());
    return pid < 0 ? undefined : pid;
  } catch {
    // No lbd has run here, or this user may not open the file.
    return undefined;
  } finally {
    if (file !== undefined) closeSync(file);
  }
}

function netnsInode(): number {
  return statSync('/proc/self/ns/net').ino;
}

/** Binds the lock's abstract socket. Throws if another lbd holds the name. Returns undefined if an unrelated process does. */
async function bindLockSocket(paths: HostLockPaths, logger: Logger): Promise<Server | undefined> {
  const server = createServer((socket) => {
    socket.on('error', () => socket.destroy());
    // Also destroy the socket. Otherwise a client that never closes its side would block `release()` forever.
    socket.end(`${process.pid}\n`, () => socket.destroy());
  });
  server.maxConnections = MAX_CLIENTS;
  try {
    await listen(server, `\0${paths.socket}`);
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && error.code === 'EADDRINUSE')) throw error;
    const holder = await socketHolder(paths.socket);
    if (holder !== undefined && isLbd(holder, paths.file)) throw lockHeldError(holder.process.pid);
    logger.warn({ socket: `@${paths.socket}`, ...holder?.process }, 'host-lock.name-taken');
    return undefined;
  }
  // Ignore accept errors. Without free file descriptors clients get no reply, but lbd still holds the lock.
  server.on('error', () => {});
  server.unref();
  return server;
}

function listen(server: Server, name: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen(name, () => resolve());
  });
}

async function release(file: number | undefined, server: Server | undefined): Promise<void> {
  if (server !== undefined) await new Promise<void>((resolve) => server.close(() => resolve()));
  if (file !== undefined) closeSync(file);
}

function lockHeldError(pid: number): LbdError {
  return new LbdError(
    'host-lock.held',
    `another lbd is already running on this host${pid > 0 ? ` (pid ${pid})` : ''}; ` +
      'stop it first, because both would manage the same VIPs',
    { fields: { pid: pid > 0 ? String(pid) : undefined } },
  );
}

/** Queries the process that listens on an abstract socket. Returns undefined if there is none. */
async function socketHolder(name: string): Promise<ListenerReply | undefined> {
  const address = sockaddrUnix(`@${name}`);
  assert(address !== undefined, 'the name of a socket fits into its address');
  const deadline = performance.now() + REPLY_TIMEOUT_MS;
  let holder: ListenerReply | undefined;
  do {
    const socket = new RawSocket(AF_UNIX, SOCK_STREAM);
    try {
      socket.connect(address);
      const process = decodeUcred(socket.option(SOL_SOCKET, SO_PEERCRED, 12));
      holder = { process, reply: await readReply(socket.release(), deadline - performance.now()) };
    } catch (error) {
      // EAGAIN means that the listen backlog is full, so retry.
      if (!isSystemError(error, 'EAGAIN')) return undefined;
    } finally {
      socket.close();
    }
    // An empty reply means that the other lbd is at its connection limit, so retry.
    if (holder !== undefined && holder.reply !== '') return holder;
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  } while (performance.now() < deadline);
  return holder;
}

/** Reads until the peer closes, sends too much, or times out. Closes `fd`. */
function readReply(fd: number, timeoutMs: number): Promise<string> {
  const socket = new Socket({ fd, readable: true, writable: false });
  return new Promise((resolve) => {
    let reply = '';
    const timer = setTimeout(() => socket.destroy(), timeoutMs);
    socket.setEncoding('latin1').on('data', (text) => {
      reply += text;
      if (reply.length > MAX_REPLY_LENGTH) socket.destroy();
    });
    socket.on('error', () => socket.destroy());
    socket.on('close', () => {
      clearTimeout(timer);
      resolve(reply);
    });
  });
}

/** Decodes struct ucred (unix(7)). */
function decodeUcred(bytes: Uint8Array): ListenerProcess {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return { pid: view.getInt32(0, true), uid: view.getUint32(4, true) };
}

/** Whether the socket's listener is an lbd. It must reply with its pid, and run as root, this user or the lock directory's owner. */
function isLbd({ process: { pid, uid }, reply }: ListenerReply, file: string): boolean {
  const [, digits] = /^(\d+)\n$/.exec(reply) ?? [];
  if (digits === undefined || (pid > 0 && !pidsOf(pid).includes(digits))) return false;
  const owner = statSync(dirname(file), { throwIfNoEntry: false })?.uid;
  return uid === 0 || uid === process.geteuid?.() || uid === owner;
}

/** All pids of a process: in our PID namespace, and in any nested one, such as a container's. */
function pidsOf(pid: number): readonly string[] {
  try {
    const [, pids = ''] = /^NSpid:\s*(.*)$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8')) ?? [];
    return [String(pid), ...pids.split(/\s+/)];
  } catch {
    return [String(pid)];
  }
}
