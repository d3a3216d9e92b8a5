import { assert } from '../../../lib/assert.ts';
import { errorText } from '../../../lib/errors.ts';
import type { Instant } from '../../../lib/time.ts';
import { SO_RCVBUF, SOL_SOCKET } from '../../../sys/constants.ts';
import { parseSockaddrNetlink } from '../../../sys/sockets/sockaddr.ts';
import type { Datagram, RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import { decodeDatagram, type NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { isFromKernel, openRequestSocket, QUIET_SEQUENCE } from './netlink-socket.ts';

/** The netlink receive buffer size: enough for the responses to one batch of requests. The kernel doubles it for its bookkeeping. */
const RECEIVE_BUFFER_BYTES = 1024 * 1024;
/** The most receive buffer space that one netlink error response uses, including the kernel's allocation overhead. */
const RESPONSE_COST_BYTES = 2048;
const MAX_IN_FLIGHT = 400;
const MIN_IN_FLIGHT = 4;
/**
 * The target duration of one sendmsg, which blocks the event loop while the kernel works: 0.2 ms per request on a NIC with 10,000
 * addresses. After a slower send, the next batch is smaller.
 */
const MAX_SEND_MS = 10;
/** The netlink response timeout. It should never expire, because the kernel responds during the system call itself. */
const EXCHANGE_TIMEOUT_MS = 5_000;

/** The result of sending one datagram of netlink requests. */
export type Exchange =
  /** The kernel has responded to all requests in the datagram. */
  | { readonly kind: 'answered'; readonly messages: readonly NetlinkMessage[] }
  /** The requests did not reach the kernel. `errno` is ETIME if the deadline had passed. */
  | { readonly kind: 'not-sent'; readonly errno: string; readonly text: string }
  /** The kernel processed the requests, but the responses after `messages` were lost. */
  | {
      readonly kind: 'lost';
      readonly errno: string;
      readonly text: string;
      readonly messages: readonly NetlinkMessage[];
    };

type PendingExchange = {
  readonly firstSequence: number;
  readonly lastSequence: number;
  readonly messages: NetlinkMessage[];
  readonly isWanted: (message: NetlinkMessage) => boolean;
  readonly resolve: (exchange: Exchange) => void;
  readonly timer: NodeJS.Timeout;
};

/** A netlink socket that runs one request-response exchange at a time. It opens on first use, and reopens after any failure. */
export class RequestSocket {
  #socket: RawSocket | undefined;
  #pendingExchange: PendingExchange | undefined;
  #maxBatchByBuffer = MAX_IN_FLIGHT;
  #maxBatchByTime = MAX_IN_FLIGHT;
  #lastSequence = 0;
  #isClosed = false;
  /** True if `readOncePerTurn()` has already run in this event loop turn. */
  #hasReadThisTurn = false;
  /** The netlink ports of the current and the previous socket, whose requests may still cause notifications. */
  #ownPortIds: readonly number[] = [];

  /** Whether a notification with this port ID was caused by one of this socket's requests. */
  isOwnPort(portId: number): boolean {
    return this.#ownPortIds.includes(portId);
  }

  /** The netlink port of the last socket that was opened. */
  get portId(): number | undefined {
    return this.#ownPortIds[0];
  }

  /** The most requests per send. Their responses must fit in the receive buffer, and the send must not block for long. */
  get inFlightLimit(): number {
    return Math.min(this.#maxBatchByBuffer, this.#maxBatchByTime);
  }

  /** Reserves `count` consecutive sequence numbers, and returns the first. */
  takeSequences(count: number): number {
    if (this.#lastSequence + count >= QUIET_SEQUENCE) this.#lastSequence = 0;
    const firstSequence = this.#lastSequence + 1;
    this.#lastSequence += count;
    return firstSequence;
  }

  /**
   * Sends the requests numbered `firstSequence` to `lastSequence` in one datagram, unless `deadline` has passed. The response to the last one ends
   * the exchange, because the kernel responds in order. `isWanted` filters responses, as a dump may have a million. Never rejects.
   */
  exchange(
    bytes: Uint8Array,
    firstSequence: number,
    lastSequence: number,
    options: {
      readonly deadline?: Instant | undefined;
      readonly isWanted?: ((message: NetlinkMessage) => boolean) | undefined;
    } = {},
  ): Promise<Exchange> {
    assert(this.#pendingExchange === undefined, 'one exchange at a time');
    const startedMs = performance.now();
    const sendFailure = this.#send(bytes, options.deadline);
    if (sendFailure !== undefined) return Promise.resolve(sendFailure);
    this.#adaptBatchSize(lastSequence - firstSequence + 1, performance.now() - startedMs);
    return new Promise((resolve) => {
      const timer = setTimeout(
        () => this.#failExchange('ETIMEDOUT', `no response within ${EXCHANGE_TIMEOUT_MS} ms`),
        EXCHANGE_TIMEOUT_MS,
      );
      const isWanted = options.isWanted ?? (() => true);
      this.#pendingExchange = { firstSequence, lastSequence, messages: [], isWanted, resolve, timer };
    });
  }

  /** Reads netlink responses without waiting for the event loop to poll. */
  readNow(): void {
    queueMicrotask(() => this.#socket?.deliverNow());
  }

  /** Calls `readNow()` at most once per turn, so that requests cannot starve the event loop. Returns whether it did. */
  readOncePerTurn(): boolean {
    if (this.#hasReadThisTurn) return false;
    this.#hasReadThisTurn = true;
    setImmediate(() => (this.#hasReadThisTurn = false));
    this.readNow();
    return true;
  }

  close(): void {
    this.#isClosed = true;
    this.#failExchange('ECANCELED', 'lbd closed the netlink socket');
  }

  #adaptBatchSize(count: number, durationMs: number): void {
    const maxByDuration = Math.floor((count * MAX_SEND_MS) / durationMs);
    // If this send was too slow, shrink the batch size at once. Otherwise grow it gradually, because a small batch's timing is unreliable.
    if (maxByDuration < count) this.#maxBatchByTime = Math.max(MIN_IN_FLIGHT, maxByDuration);
    else this.#maxBatchByTime = Math.min(MAX_IN_FLIGHT, Math.max(this.#maxBatchByTime, count * 2));
  }

  #send(bytes: Uint8Array, deadline: Instant | undefined): Exchange | undefined {
    if (this.#isClosed) return { kind: 'not-sent', errno: 'ECANCELED', text: 'the netlink socket is closed' };
    try {
      const socket = this.#open();
      const outcome =
        deadline === undefined ? socket.send(bytes) : socket.sendBefore(bytes, undefined, deadline);
      if (outcome === 'sent') return undefined;
      if (typeof outcome !== 'string') throw outcome;
      if (outcome === 'expired') {
        return { kind: 'not-sent', errno: 'ETIME', text: 'the deadline had passed, so it was not sent' };
      }
      return { kind: 'not-sent', errno: 'EAGAIN', text: "the netlink socket's send buffer is full" };
    } catch (thrown) {
      if (!isSystemError(thrown)) throw thrown;
      this.#closeSocket();
      return { kind: 'not-sent', errno: thrown.code, text: errorText(thrown) };
    }
  }

  #open(): RawSocket {
    if (this.#socket !== undefined) return this.#socket;
    const socket = openRequestSocket(RECEIVE_BUFFER_BYTES);
    this.#socket = socket;
    const port = parseSockaddrNetlink(socket.localAddress())?.pid;
    this.#ownPortIds = [...(port === undefined ? [] : [port]), ...this.#ownPortIds].slice(0, 2);
    const bufferBytes = socket.numberOption(SOL_SOCKET, SO_RCVBUF);
    this.#maxBatchByBuffer = Math.max(1, Math.floor(bufferBytes / RESPONSE_COST_BYTES));
    socket.startPolling({
      onDatagrams: (datagrams) => this.#receive(datagrams),
      onError: (error) => this.#failExchange(error.code, errorText(error)),
      onThrow: (thrown) => {
        throw thrown;
      },
    });
    return socket;
  }

  #receive(datagrams: readonly Datagram[]): void {
    for (const datagram of datagrams) {
      if (!isFromKernel(datagram)) continue;
      if (datagram.isTruncated)
        return this.#failExchange('EMSGSIZE', `a response of ${datagram.fullLength} bytes`);
      const { messages, problems } = decodeDatagram(datagram.bytes);
      const problem = problems[0];
      if (problem !== undefined) {
        return this.#failExchange('EPROTO', `${problem.code} at byte ${problem.offset}: ${problem.detail}`);
      }
      for (const message of messages) this.#onMessage(message);
    }
  }

  #onMessage(message: NetlinkMessage): void {
    const pending = this.#pendingExchange;
    if (pending === undefined) return;
    if (message.sequence < pending.firstSequence || message.sequence > pending.lastSequence) return;
    if (message.kind === 'overrun') return this.#failExchange('ENOBUFS', 'NLMSG_OVERRUN');
    // Keep a message with the `interrupted` flag even if the caller does not want it, because the kernel sets the flag only once per dump.
    const isFinal = message.kind === 'ack' || message.kind === 'done';
    if (isFinal || message.interrupted || pending.isWanted(message)) pending.messages.push(message);
    if (!isFinal || message.sequence !== pending.lastSequence) return;
    this.#pendingExchange = undefined;
    clearTimeout(pending.timer);
    pending.resolve({ kind: 'answered', messages: pending.messages });
  }

  /** Fails the pending requests because responses were lost. Closes the socket, so that no late response reaches later requests. */
  #failExchange(errno: string, text: string): void {
    this.#closeSocket();
    const pending = this.#pendingExchange;
    if (pending === undefined) return;
    this.#pendingExchange = undefined;
    clearTimeout(pending.timer);
    pending.resolve({ kind: 'lost', errno, text, messages: pending.messages });
  }

  #closeSocket(): void {
    this.#socket?.close();
    this.#socket = undefined;
  }
}
