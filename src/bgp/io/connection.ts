/** A TCP connection to a BGP router. lbd always connects and never listens. */

import { readSync } from 'node:fs';
import { Socket } from 'node:net';
import { getSystemErrorMessage } from 'node:util';
import { ByteWriter } from '../../lib/bytes.ts';
import { errorText } from '../../lib/errors.ts';
import { type Family, familyOf, type Ip, parseIp } from '../../lib/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IP_MINTTL,
  IP_TOS,
  IP_TTL,
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPPROTO_TCP,
  IPV6_MINHOPCOUNT,
  IPV6_TCLASS,
  IPV6_UNICAST_HOPS,
  SO_ERROR,
  SOCK_STREAM,
  SOL_SOCKET,
  TCP_MD5SIG,
  TCP_MD5SIG_MAXKEYLEN,
  TCP_NOTSENT_LOWAT,
} from '../../sys/constants.ts';
import { sockaddrOf } from '../../sys/sockets/sockaddr.ts';
import { RawSocket, setSocketOptionOnFd } from '../../sys/sockets/socket.ts';
import { isSystemError } from '../../sys/system-error.ts';

export type ConnectionTarget = {
  readonly ip: Ip;
  readonly port: number;
  /** The index of the NIC, for link-local addresses; 0 otherwise. */
  readonly scopeId: number;
  readonly source: Ip | undefined;
  /** The TCP MD5 key (RFC 2385); empty for none. */
  readonly password: Uint8Array;
  /** Where `password` was read from. */
  readonly passwordFile?: string | undefined;
  /** Whether to drop packets from more than one hop away (RFC 5082). */
  readonly ttlSecurity: boolean;
};

export type ConnectionListener = {
  onConnected(): void;
  onData(bytes: Uint8Array): void;
  /** The send buffer has drained after `send()` returned false. */
  onDrained(): void;
  /** Called at most once, and never after `close()`. `reason` is a text such as `connection refused`. */
  onClosed(reason: string): void;
};

/** The DSCP class for routing protocols (RFC 4271 appendix E). */
const DSCP_CS6 = 0xc0;
const MAX_TTL = 255;
/** How long a closing connection may take to flush its queued data. */
const LINGER_MS = 1_000;
/** Limits the unsent data in the kernel. With the default of megabytes, a stuck peer would go unnoticed and later get outdated routes. */
const MAX_UNSENT_BYTES = 65_536;

export class Connection {
  readonly #listener: ConnectionListener;
  #connectingSocket: RawSocket | undefined;
  #socket: Socket | undefined;
  #fd: number | undefined;
  #isClosed = false;

  private constructor(listener: ConnectionListener) {
    this.#listener = listener;
  }

  /** Starts to connect. Even an immediate failure is reported asynchronously, through `onClosed`. */
  static open(target: ConnectionTarget, listener: ConnectionListener): Connection {
    const connection = new Connection(listener);
    const family = familyOf(target.ip);
    try {
      const raw = new RawSocket(family === 'v4' ? AF_INET : AF_INET6, SOCK_STREAM);
      connection.#connectingSocket = raw;
      setOptions(raw, family, target);
      if (target.source !== undefined) raw.bind(sockaddrOf(target.source, 0, target.scopeId));
      const { ip, port, scopeId } = target;
      raw.connect(sockaddrOf(ip, port, scopeId));
      const onThrow = (thrown: unknown) => {
        throw thrown;
      };
      raw.startPolling({ onWritable: () => connection.#onConnectResult(), onThrow }, { maxDatagramBytes: 0 });
      raw.watchWritable();
    } catch (error) {
      queueMicrotask(() => connection.#closeWithReason(errorText(error)));
    }
    return connection;
  }

  /** Wraps a connection that was inherited from another process. */
  static adopt(fd: number, listener: ConnectionListener): Connection {
    const connection = new Connection(listener);
    connection.#attachSocket(fd);
    return connection;
  }

  /** Queues the bytes. Returns false if the send buffer is full. */
  send(bytes: Uint8Array): boolean {
    return this.#socket?.write(bytes, (error) => error && this.#readPendingData()) ?? false;
  }

  /** Flushes and closes. Resets the connection after `LINGER_MS`, because a peer that reads nothing would keep it open for ever. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#connectingSocket?.close();
    const socket = this.#socket;
    if (socket === undefined || socket.closed) return;
    const timer = setTimeout(() => socket.resetAndDestroy(), LINGER_MS);
    socket.once('close', () => clearTimeout(timer));
    socket.destroySoon();
  }

  /** Resolves when the kernel has accepted all data, or after `timeoutMs`. */
  async flushed(timeoutMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, timeoutMs);
    this.#socket?.write(new Uint8Array(0), () => resolve());
    await promise;
    clearTimeout(timer);
  }

  /** The connection's source IP; undefined until it is connected. */
  get localIp(): Ip | undefined {
    return parseIp(this.#socket?.localAddress?.replace(/%.*$/, '') ?? '');
  }

  /** The descriptor to pass to the next lbd process. Undefined if the socket is closed or Node.js still buffers data for it. */
  get fd(): number | undefined {
    return this.#isClosed || this.#socket?.writableLength !== 0 ? undefined : this.#fd;
  }

  /** Closes the descriptor without a message to the peer. If another process has a copy, the connection stays open. */
  closeSilently(): void {
    this.#isClosed = true;
    this.#connectingSocket?.close();
    this.#socket?.destroy();
  }

  /** Changes or removes the TCP MD5 key of the open connection. Closes the connection if the kernel rejects the new key. */
  setPassword(target: ConnectionTarget): void {
    if (this.#isClosed) return;
    const signature = md5Signature(target);
    try {
      if (this.#fd === undefined) this.#connectingSocket?.setOption(IPPROTO_TCP, TCP_MD5SIG, signature);
      else setSocketOptionOnFd(this.#fd, IPPROTO_TCP, TCP_MD5SIG, signature);
    } catch (error) {
      if (!isSystemError(error)) throw error;
      // Only failing to set a key is fatal. Removing one fails if there was none (ENOENT) or the kernel lacks TCP MD5 (ENOPROTOOPT).
      if (target.password.length > 0) queueMicrotask(() => this.#closeWithReason(passwordErrorText(error)));
    }
  }

  #onConnectResult(): void {
    const raw = this.#connectingSocket;
    if (raw === undefined || this.#isClosed) return;
    const errno = raw.numberOption(SOL_SOCKET, SO_ERROR);
    if (errno !== 0) {
      raw.close();
      return this.#closeWithReason(getSystemErrorMessage(-errno));
    }
    this.#connectingSocket = undefined;
    this.#attachSocket(raw.release());
    this.#listener.onConnected();
  }

  #attachSocket(fd: number): void {
    const socket = new Socket({ fd, readable: true, writable: true });
    this.#fd = fd;
    this.#socket = socket;
    socket.setNoDelay(true);
    socket.on('data', (bytes: Uint8Array) => this.#isClosed || this.#listener.onData(bytes));
    socket.on('drain', () => this.#isClosed || this.#listener.onDrained());
    socket.on('error', (error: NodeJS.ErrnoException) =>
      this.#closeWithReason(
        error.errno === undefined ? errorText(error) : getSystemErrorMessage(error.errno),
      ),
    );
    socket.on('close', () => this.#closeWithReason('the peer closed the connection'));
  }

  /**
   * Reads the data that arrived before a write failed. A router may reset the connection right after its NOTIFICATION. If a write
   * sees the reset first, Node.js closes the socket without reading, and the NOTIFICATION would be lost.
   */
  #readPendingData(): void {
    const chunk = new Uint8Array(MAX_UNSENT_BYTES);
    const read = (fd: number) => {
      try {
        return readSync(fd, chunk);
      } catch {
        return 0;
      }
    };
    // Stop reading once the socket is destroyed, because its descriptor number may have been reused.
    while (!this.#isClosed && this.#fd !== undefined && this.#socket?.destroyed === false) {
      const size = read(this.#fd);
      if (size === 0) return;
      this.#listener.onData(chunk.slice(0, size));
    }
  }

  #closeWithReason(reason: string): void {
    if (this.#isClosed) return;
    this.close();
    this.#listener.onClosed(reason);
  }
}

function setOptions(socket: RawSocket, family: Family, target: ConnectionTarget): void {
  const { password, ttlSecurity } = target;
  const [level, ttlOption, minTtlOption, tosOption] =
    family === 'v4'
      ? [IPPROTO_IP, IP_TTL, IP_MINTTL, IP_TOS]
      : [IPPROTO_IPV6, IPV6_UNICAST_HOPS, IPV6_MINHOPCOUNT, IPV6_TCLASS];
  socket.setOption(level, ttlOption, MAX_TTL);
  socket.setOption(level, tosOption, DSCP_CS6);
  socket.setOption(IPPROTO_TCP, TCP_NOTSENT_LOWAT, MAX_UNSENT_BYTES);
  if (ttlSecurity) socket.setOption(level, minTtlOption, MAX_TTL);
  if (password.length === 0) return;
  try {
    socket.setOption(IPPROTO_TCP, TCP_MD5SIG, md5Signature(target));
  } catch (error) {
    throw new Error(passwordErrorText(error));
  }
}

function passwordErrorText(error: unknown): string {
  return isSystemError(error, 'ENOPROTOOPT')
    ? 'cannot use the password, because this kernel lacks TCP MD5 (CONFIG_TCP_MD5SIG): use a kernel that has it, or remove the password here and on the router'
    : `cannot set the TCP MD5 password: ${errorText(error)}`;
}

/** Encodes the peer's address and password as struct tcp_md5sig (linux/tcp.h). An empty password removes the key. */
function md5Signature({ ip, scopeId, password }: ConnectionTarget): Uint8Array {
  const address = sockaddrOf(ip, 0, scopeId);
  return new ByteWriter(SOCKADDR_STORAGE_BYTES + 8 + TCP_MD5SIG_MAXKEYLEN)
    .bytes(address)
    .zeros(SOCKADDR_STORAGE_BYTES - address.length)
    .u8(0)
    .u8(0)
    .u16Host(password.length)
    .u32(0)
    .bytes(password)
    .zeros(TCP_MD5SIG_MAXKEYLEN - password.length)
    .finish();
}

const SOCKADDR_STORAGE_BYTES = 128;
