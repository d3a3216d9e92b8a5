import { getSystemErrorName } from 'node:util';
import { assert } from '../../lib/assert.ts';
import { type Instant, instant } from '../../lib/time.ts';
import { MSG_TRUNC } from '../constants.ts';
import {
  EVENT_DATAGRAMS,
  EVENT_ERROR,
  EVENT_WRITABLE,
  loadNative,
  type NativeAddon,
  type SocketHandle,
} from '../native.ts';
import { isSystemError, type SystemError } from '../system-error.ts';

/** A received datagram. Up to 64 share one ArrayBuffer, so copy any bytes that you retain: each view keeps the whole buffer alive. */
export type Datagram = {
  readonly bytes: Uint8Array;
  /** The sender's address as sockaddr bytes; empty if the sender is an unnamed unix socket. */
  readonly sender: Uint8Array;
  /** The datagram was longer than `maxDatagramBytes`: `bytes` is its beginning. */
  readonly isTruncated: boolean;
  readonly fullLength: number;
  /** msg_flags of recvmsg(2). */
  readonly flags: number;
  /** When the kernel received the datagram, in ms of CLOCK_REALTIME. Undefined unless the socket has SO_TIMESTAMPNS. */
  readonly timestampMs: number | undefined;
  /** The packet's TTL or hop limit. Undefined unless the socket has IP_RECVTTL or IPV6_RECVHOPLIMIT. */
  readonly hopLimit: number | undefined;
  /** When lbd read the datagram from the socket. */
  readonly receivedAt: Instant;
};

/** Callbacks of a polled socket. Each of them may close the socket. */
export type SocketListener = {
  onDatagrams?(datagrams: readonly Datagram[]): void;
  /** A receive failed, such as with ENOBUFS (netlink lost notifications) or ENETDOWN. If `stopped` is true, open a new socket. */
  onError?(error: SystemError & { readonly stopped: boolean }): void;
  /** Called when the socket can accept data, once for each call of `watchWritable()`. */
  onWritable?(): void;
  /** Called when another callback of this listener throws. If `onThrow` throws too, that is an uncaughtException. */
  onThrow(thrown: unknown): void;
};

/** The result of a send. `blocked` means EAGAIN: retry after `onWritable`. Errors are returned, because some, like EPERM, are routine. */
export type SendOutcome = 'sent' | 'blocked' | SystemError;

/** The result of `sendBefore()`. `expired` means that the deadline had passed, so nothing was sent. */
export type SendBeforeOutcome = SendOutcome | 'expired';

export type OutgoingDatagram = { readonly bytes: Uint8Array; readonly address?: Uint8Array | undefined };

/** Enough for any datagram: netlink sends at most 32 KiB at once, and an IP packet has at most 64 KiB. */
const DEFAULT_DATAGRAM_BYTES = 65_536;

/** One `deliverNow()` reads at most this many batches of 64 datagrams, so that a packet flood cannot block the event loop. */
const MAX_BATCHES = 1_024;

/** The addon describes each received datagram with this many Float64 values (struct row in native/receive.c). */
const VALUES_PER_ROW = 9;

/** A non-blocking datagram or raw socket. The send methods return errors; all others throw (EBADF after `close()`). */
export class RawSocket {
  readonly #native: NativeAddon;
  readonly #handle: SocketHandle;

  /** Opens a non-blocking, close-on-exec socket. For AF_PACKET, `protocol` must be in network order: use `ethernetProtocol()`. */
  constructor(domain: number, type: number, protocol = 0, native: NativeAddon = loadNative()) {
    this.#native = native;
    this.#handle = native.openSocket(domain, type, protocol);
  }

  bind(address: Uint8Array): void {
    this.#native.bind(this.#handle, address);
  }

  /** Returns `pending` while a stream socket is connecting. `onWritable` is called when the attempt ends, and SO_ERROR has the result. */
  connect(address: Uint8Array): 'connected' | 'pending' {
    return this.#native.connect(this.#handle, address) === 0 ? 'connected' : 'pending';
  }

  /** The socket's own address, as sockaddr bytes. */
  localAddress(): Uint8Array {
    return this.#native.getsockname(this.#handle);
  }

  /** setsockopt(2); a number becomes a C int. */
  setOption(level: number, option: number, value: number | Uint8Array): void {
    this.#native.setsockopt(this.#handle, level, option, optionBytes(value));
  }

  /** getsockopt(2) with a buffer of `length` bytes. Returns the bytes that the kernel wrote. */
  option(level: number, option: number, length: number): Uint8Array {
    return this.#native.getsockopt(this.#handle, level, option, length);
  }

  /** getsockopt(2) of a C int. */
  numberOption(level: number, option: number): number {
    const bytes = this.option(level, option, 4);
    return new DataView(bytes.buffer, bytes.byteOffset, 4).getInt32(0, true);
  }

  /** SO_ATTACH_FILTER: a classic BPF program as 8-byte instructions (struct sock_filter, linux/filter.h). */
  attachFilter(program: Uint8Array): void {
    this.#native.attachFilter(this.#handle, program);
  }

  /** SO_ATTACH_REUSEPORT_CBPF: the program reads a datagram's payload and returns the index of the receiving socket, in bind order. */
  attachReuseportFilter(program: Uint8Array): void {
    this.#native.attachReuseportFilter(this.#handle, program);
  }

  /** Sends one datagram to `address`, or to the connected peer. */
  send(bytes: Uint8Array, address?: Uint8Array, flags = 0): SendOutcome {
    return outcomeOf(() => this.#native.send(this.#handle, bytes, address, flags));
  }

  /** Sends a datagram with a copy of an open descriptor (SCM_RIGHTS) to the connected peer of a unix socket. */
  sendDescriptor(bytes: Uint8Array, fd: number): SendOutcome {
    return outcomeOf(() => this.#native.sendDescriptor(this.#handle, bytes, fd));
  }

  /** Sends one datagram unless `deadline` has passed. Native code checks the clock right before the system call. */
  sendBefore(bytes: Uint8Array, address: Uint8Array | undefined, deadline: Instant): SendBeforeOutcome {
    let isExpired = false;
    const outcome = outcomeOf(() => {
      const result = this.#native.sendBefore(this.#handle, bytes, address, deadline);
      isExpired = result < 0 && getSystemErrorName(result) !== 'EAGAIN';
      return result;
    });
    return isExpired ? 'expired' : outcome;
  }

  /** Sends up to 65,536 datagrams in order with sendmmsg(2). Stops at the first error and returns its errno name as `failure`. */
  sendMany(datagrams: readonly OutgoingDatagram[]): {
    readonly sent: number;
    readonly failure: string | undefined;
  } {
    try {
      const { sent, errno } = this.#native.sendMany(this.#handle, datagrams);
      return { sent, failure: errno === 0 ? undefined : getSystemErrorName(errno) };
    } catch (thrown) {
      if (!isSystemError(thrown)) throw thrown;
      return { sent: 0, failure: thrown.code };
    }
  }

  /** Starts passing received datagrams to `listener`, and keeps the process alive. For a stream socket, set `maxDatagramBytes: 0`. */
  startPolling(
    listener: SocketListener,
    options: { readonly maxDatagramBytes?: number | undefined } = {},
  ): void {
    const onEvent = (kind: number, payload: unknown): void => {
      switch (kind) {
        case EVENT_DATAGRAMS:
          assert(payload instanceof ArrayBuffer, 'a batch is an ArrayBuffer');
          listener.onDatagrams?.(readBatch(payload));
          break;
        case EVENT_ERROR:
          listener.onError?.(payload as SystemError & { readonly stopped: boolean });
          break;
        case EVENT_WRITABLE:
          listener.onWritable?.();
          break;
      }
    };
    this.#native.startPolling(
      this.#handle,
      onEvent,
      (thrown) => listener.onThrow(thrown),
      options.maxDatagramBytes ?? DEFAULT_DATAGRAM_BYTES,
    );
  }

  /** Stops calling the listener. Does nothing if the socket is not being polled. */
  stopPolling(): void {
    this.#native.stopPolling(this.#handle);
  }

  /** Requests one `onWritable` call when the socket can accept data. An unconnected unix socket ignores a full receiver. */
  watchWritable(): void {
    this.#native.watchWritable(this.#handle);
  }

  /** Delivers the queued datagrams now, without waiting for the event loop. Does nothing if the socket is not being polled. */
  deliverNow(batches = MAX_BATCHES): void {
    for (let batch = 0; batch < batches && this.#native.deliverNow(this.#handle); batch++);
  }

  /** The addon's handle for this socket, for native code that uses it directly, such as heartbeats and BFD. */
  get handle(): SocketHandle {
    return this.#handle;
  }

  /** Transfers ownership of the descriptor to the caller, who must close it. This object then counts as closed. */
  release(): number {
    return this.#native.release(this.#handle);
  }

  /** Closes the socket. Does nothing if it is already closed. */
  close(): void {
    this.#native.close(this.#handle);
  }
}

/** Calls `send` and converts its result: a negative number becomes `blocked`, and a thrown `SystemError` is returned. */
function outcomeOf(send: () => number): SendOutcome {
  try {
    return send() < 0 ? 'blocked' : 'sent';
  } catch (thrown) {
    if (isSystemError(thrown)) return thrown;
    throw thrown;
  }
}

/** htons(): socket(2) expects the ETH_P_* number of an AF_PACKET socket in network byte order. */
export function ethernetProtocol(protocol: number): number {
  return ((protocol & 0xff) << 8) | (protocol >> 8);
}

/** setsockopt(2) on a descriptor that Node owns, such as a `net.Socket`'s: TCP_MD5SIG, IP_TTL. */
export function setSocketOptionOnFd(
  fd: number,
  level: number,
  option: number,
  value: number | Uint8Array,
): void {
  loadNative().setSocketOptionOnFd(fd, level, option, optionBytes(value));
}

/** getsockopt(2) on a descriptor that Node owns. */
export function socketOptionOnFd(fd: number, level: number, option: number, length: number): Uint8Array {
  return loadNative().getSocketOptionOnFd(fd, level, option, length);
}

function optionBytes(value: number | Uint8Array): Uint8Array {
  return typeof value === 'number' ? new Uint8Array(Int32Array.of(value).buffer) : value;
}

function readBatch(payload: ArrayBuffer): Datagram[] {
  // A batch starts with a row of metadata per datagram. Its first number is the offset of the first payload, where the rows end.
  const tableBytes = numberAt(new Float64Array(payload, 0, 1), 0);
  const table = new Float64Array(payload, 0, tableBytes / Float64Array.BYTES_PER_ELEMENT);
  const datagrams: Datagram[] = [];
  for (let at = 0; at < table.length; at += VALUES_PER_ROW) {
    const flags = numberAt(table, at + 5);
    datagrams.push({
      bytes: new Uint8Array(payload, numberAt(table, at), numberAt(table, at + 1)),
      sender: new Uint8Array(payload, numberAt(table, at + 3), numberAt(table, at + 4)),
      isTruncated: (flags & MSG_TRUNC) !== 0,
      fullLength: numberAt(table, at + 2),
      flags,
      timestampMs: optionalNumberAt(table, at + 6),
      hopLimit: optionalNumberAt(table, at + 7),
      receivedAt: instant(numberAt(table, at + 8)),
    });
  }
  return datagrams;
}

function numberAt(table: Float64Array, index: number): number {
  return table[index] ?? 0;
}

function optionalNumberAt(table: Float64Array, index: number): number | undefined {
  const value = numberAt(table, index);
  return Number.isNaN(value) ? undefined : value;
}
