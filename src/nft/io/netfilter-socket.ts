import { close, read, readSync, write, writeSync } from 'node:fs';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { promisify } from 'node:util';
import { errnoName } from '../../iface/netlink/netlink-constants.ts';
import { OUTSIDE_CONTAINER, REWRITING_REFUSED } from '../../lib/container-limits.ts';
import {
  AF_NETLINK,
  NETLINK_CAP_ACK,
  NETLINK_NETFILTER,
  SO_SNDBUF,
  SO_SNDBUFFORCE,
  SOCK_RAW,
  SOL_NETLINK,
  SOL_SOCKET,
} from '../../sys/constants.ts';
import { sockaddrNetlink } from '../../sys/sockets/sockaddr.ts';
import { RawSocket, setSocketOptionOnFd } from '../../sys/sockets/socket.ts';
import { isSystemError } from '../../sys/system-error.ts';
import {
  decodeMessages,
  encodeBatch,
  encodeRequest,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../message.ts';
import { isElementDump } from '../requests.ts';

/** The receive buffer size. The kernel sends at most 32 KiB per datagram. */
const DATAGRAM_BYTES = 65_536;
/** lbd yields to the event loop after encoding a message of at least this size. The kernel's parts of a dump may be half as large. */
const YIELD_AFTER_BYTES = 4_096;
/** The send buffer must hold a whole nftables transaction, including all elements of all maps. */
const SEND_BUFFER_BYTES = 16 * 1024 * 1024;

const writeFd = promisify(write);
const readFd = promisify(read);

/** The system calls of one exchange. `read` gives the number of bytes. */
type Calls = {
  write(datagram: Uint8Array): unknown;
  read(buffer: Uint8Array): number | Promise<number>;
};

/**
 * A netlink socket for netfilter. Its system calls block while kube-proxy writes the rules for thousands of Services, so they run in
 * libuv's thread pool, like file I/O, and do not stall the event loop. Only a dump of elements runs at once: it takes no lock, and an
 * idle host, which reads some sets every second, would spend most of that time on waking the threads.
 */
export class NetfilterSocket {
  readonly fd: number;
  /** Resolves when the last queued request is done. The next request waits for it. So does `close()`, because the fd could be reused. */
  #lastRequest: Promise<unknown>;
  /** The netlink sequence number of the last request. It advances by two, because a batch uses two numbers. */
  #sequence = 0;
  #isUnprivileged = false;
  /** Exchanges do not overlap, and `onMessage` copies what it keeps. */
  readonly #buffer = new Uint8Array(DATAGRAM_BYTES);
  readonly #inThreadPool: Calls = {
    write: (datagram) => this.#send(datagram),
    read: async (buffer) => (await readFd(this.fd, buffer, 0, buffer.length, null)).bytesRead,
  };
  readonly #atOnce: Calls = {
    write: (datagram) => writeSync(this.fd, datagram),
    read: (buffer) => readSync(this.fd, buffer),
  };

  /** Discards unread responses first, because `fd` may be inherited from a process that exited before reading them. */
  constructor(fd: number) {
    this.fd = fd;
    this.#lastRequest = this.#discardResponses().catch(() => {});
  }

  /** Opens a netfilter netlink socket. Throws `SystemError` if the kernel has no netfilter support. */
  static open(): NetfilterSocket {
    const socket = new RawSocket(AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER);
    try {
      socket.setOption(SOL_NETLINK, NETLINK_CAP_ACK, 1);
      socket.bind(sockaddrNetlink());
      // Connect to the kernel, so that other processes cannot send to this socket.
      socket.connect(sockaddrNetlink());
    } catch (thrown) {
      socket.close();
      throw thrown;
    }
    return new NetfilterSocket(socket.release());
  }

  /**
   * Sends a request and passes each response to `onMessage`. Resolves with the first errno, if any. Rejects if a system call fails.
   * A dump ends early once `hasEnough()` is true. The socket must then be closed, because the kernel refuses another dump on it.
   */
  query(
    request: NetfilterRequest,
    onMessage: (message: NetfilterMessage) => void,
    hasEnough?: () => boolean,
  ): Promise<string | undefined> {
    const calls = isElementDump(request) ? this.#atOnce : this.#inThreadPool;
    return this.#enqueue(calls, (sequence) => [encodeRequest(request, sequence)], onMessage, hasEnough);
  }

  /** Sends a batch of nftables changes, which the kernel applies atomically. Resolves with the first errno, if any. */
  async change(requests: Iterable<NetfilterRequest>): Promise<string | undefined> {
    const errno = await this.#enqueue(this.#inThreadPool, (sequence) => encodeBatch(requests, sequence));
    return errno === 'EPERM' && this.#isUnprivileged ? REWRITING_REFUSED : errno;
  }

  async close(): Promise<void> {
    await this.#lastRequest;
    await promisify(close)(this.fd);
  }

  #enqueue(
    calls: Calls,
    encode: (sequence: number) => Iterable<Uint8Array>,
    onMessage: (message: NetfilterMessage) => void = () => {},
    hasEnough: () => boolean = () => false,
  ): Promise<string | undefined> {
    this.#sequence = (this.#sequence + 2) >>> 0;
    const sequence = this.#sequence;
    const result = this.#lastRequest.then(() =>
      this.#exchange(calls, encode(sequence), sequence, onMessage, hasEnough),
    );
    this.#lastRequest = result.catch(() => {});
    return result;
  }

  /** Reads and discards all unread responses. The socket is non-blocking, so this ends by rejecting with EAGAIN. */
  async #discardResponses(): Promise<never> {
    for (;;) await this.#inThreadPool.read(this.#buffer);
  }

  async #send(datagram: Uint8Array): Promise<void> {
    // Sized for each request, because the socket outlives restarts, and a raised net.core.wmem_max must reach it.
    this.#isUnprivileged = sizeSendBuffer(this.fd) === 'capped';
    try {
      await writeFd(this.fd, datagram);
    } catch (thrown) {
      if (!this.#isUnprivileged || (thrown as NodeJS.ErrnoException).code !== 'EMSGSIZE') throw thrown;
      throw new Error(
        `EMSGSIZE: ${datagram.length} bytes of rules exceed the send buffer; set the sysctl net.core.wmem_max to ${SEND_BUFFER_BYTES} ${OUTSIDE_CONTAINER}`,
      );
    }
  }

  async #exchange(
    calls: Calls,
    request: Iterable<Uint8Array>,
    sequence: number,
    onMessage: (message: NetfilterMessage) => void,
    hasEnough: () => boolean,
  ): Promise<string | undefined> {
    const parts: Uint8Array[] = [];
    for (const part of request) {
      parts.push(part);
      // Yield to the event loop, because encoding thousands of elements takes a long time.
      if (part.length >= YIELD_AFTER_BYTES) await nextTurn();
    }
    await calls.write(Buffer.concat(parts));
    let failure: string | undefined;
    for (;;) {
      const bytesRead = await calls.read(this.#buffer);
      const messages = decodeMessages(this.#buffer.subarray(0, bytesRead));
      if (messages === undefined) return 'EPROTO';
      for (const message of messages) {
        const isLast = message.sequence === sequence;
        // Skip responses to an earlier request that failed halfway.
        if (!isLast && message.sequence !== sequence + 1) continue;
        if (message.kind === 'object') onMessage(message);
        else if (message.errno !== 0) failure ??= errnoName(message.errno);
        if (message.kind === 'answer' && isLast) return failure;
      }
      if (hasEnough()) return failure;
      if (calls === this.#atOnce && bytesRead >= YIELD_AFTER_BYTES / 2) await nextTurn();
    }
  }
}

/** Exceeding net.core.wmem_max needs CAP_NET_ADMIN in the initial user namespace, which an unprivileged container lacks. */
function sizeSendBuffer(fd: number): 'forced' | 'capped' {
  try {
    setSocketOptionOnFd(fd, SOL_SOCKET, SO_SNDBUFFORCE, SEND_BUFFER_BYTES);
    return 'forced';
  } catch (thrown) {
    if (!isSystemError(thrown, 'EPERM')) throw thrown;
    setSocketOptionOnFd(fd, SOL_SOCKET, SO_SNDBUF, SEND_BUFFER_BYTES);
    return 'capped';
  }
}
