import type { Socket } from 'node:net';
import type { Ip } from '../../../lib/ip.ts';
import { MAX_STATE_BYTES } from '../../wire/message.ts';
import type { Envelope } from '../crypto/envelope.ts';
import { SealedStream, type StreamFailure } from '../crypto/sealed-stream.ts';

/** The most unsent bytes before a slow peer's connection is closed. Enough for one full gossip state and a few messages. */
const MAX_UNREAD_BYTES = MAX_STATE_BYTES + 65_536;
/** The most outgoing messages that are queued until the peer's handshake (its preamble) arrives. */
const MAX_QUEUED_MESSAGES = 16;

/** How a connection ended: the peer closed it (`fin`), it was refused or reset (`rst`), or anything else (`timeout`). */
export type ConnectionEnd = 'fin' | 'rst' | 'timeout';

export type ConnectionEvents = {
  /** Called when the peer's handshake (its preamble) has arrived, which shows that its process is running. */
  readonly onOpen: () => void;
  readonly onBytes: (message: Uint8Array) => void;
  /** Called once when the connection ends, unless `close()` ended it. `failure` describes the error, if there was one. */
  readonly onEnd: (how: ConnectionEnd, failure: string | undefined) => void;
};

/** One gossip TCP connection, inbound or outbound, that carries encrypted messages. */
export class GossipConnection {
  readonly id: number;
  readonly remoteIp: Ip;
  readonly #socket: Socket;
  readonly #stream: SealedStream;
  readonly #events: ConnectionEvents;
  readonly #queuedMessages: Uint8Array[] = [];
  #timeoutTimer: NodeJS.Timeout | undefined;
  #endKind: ConnectionEnd | undefined;
  #errorText: string | undefined;
  #rejectReason: StreamFailure | undefined;
  #isClosed = false;

  constructor(id: number, remoteIp: Ip, socket: Socket, envelope: Envelope, events: ConnectionEvents) {
    this.id = id;
    this.remoteIp = remoteIp;
    this.#socket = socket;
    this.#stream = new SealedStream(envelope);
    this.#events = events;
    socket.setNoDelay(true);
    socket.write(this.#stream.preamble());
    socket.on('data', (data: Buffer) => this.#onData(data));
    socket.on('end', () => {
      this.#endKind ??= 'fin';
    });
    socket.on('error', (error: NodeJS.ErrnoException) => {
      this.#endKind ??= endOf(error);
      this.#errorText ??= error.code ?? error.message;
    });
    socket.on('close', () => this.#onSocketClosed());
  }

  /** Why this host rejected the peer's data; undefined if it has not. */
  get rejectReason(): StreamFailure | undefined {
    return this.#rejectReason;
  }

  /** Whether the peer has the key that this host encrypts with. */
  get sharesKey(): boolean {
    return this.#stream.sharesKey;
  }

  /** This host's IP on the connection; undefined until it is connected. */
  get localIp(): Ip | undefined {
    return this.#socket.localAddress as Ip | undefined;
  }

  /** Sends a message, or queues it until the peer's handshake arrives. Returns false if the peer is too slow or the connection has ended. */
  send(message: Uint8Array): boolean {
    if (this.#isClosed) return false;
    if (!this.#stream.isOpen) {
      if (this.#queuedMessages.length >= MAX_QUEUED_MESSAGES) return false;
      this.#queuedMessages.push(message);
      return true;
    }
    if (this.#socket.writableLength + message.length > MAX_UNREAD_BYTES) {
      this.#fail('reads too slowly');
      return false;
    }
    this.#socket.write(this.#stream.seal(message));
    return true;
  }

  /** Fails the connection after `ms`, replacing any earlier timeout; undefined cancels it. The error says "no `expected`". */
  setTimeoutFor(ms: number | undefined, expected: string): void {
    clearTimeout(this.#timeoutTimer);
    if (ms !== undefined) this.#timeoutTimer = setTimeout(() => this.#fail(`no ${expected} in ${ms} ms`), ms);
  }

  /** Enables TCP keep-alive, so that the kernel eventually notices a dead peer. */
  keepAlive(afterMs: number): void {
    this.#socket.setKeepAlive(true, afterMs);
  }

  /** Flushes and closes the connection, without calling `onEnd`. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#timeoutTimer);
    // Abort a connection attempt at once. If the host is dead, it would otherwise linger until the kernel times out.
    if (this.#socket.connecting) this.#socket.destroy();
    else this.#socket.destroySoon();
  }

  /** Closes the connection because the peer sent something invalid. `onEnd` is called afterwards. */
  refuse(failure: string): void {
    this.#fail(failure);
  }

  #onData(data: Buffer): void {
    if (this.#isClosed) return;
    const wasOpen = this.#stream.isOpen;
    const messages = this.#stream.push(data);
    if (!wasOpen && this.#stream.isOpen) {
      for (const message of this.#queuedMessages.splice(0)) this.send(message);
      this.#events.onOpen();
    }
    if (typeof messages === 'string') {
      this.#rejectReason = messages;
      return this.#fail(rejectionText(messages));
    }
    for (const message of messages) {
      if (this.#isClosed) return;
      this.#events.onBytes(message);
    }
  }

  #fail(failure: string): void {
    this.#endKind ??= 'timeout';
    this.#errorText ??= failure;
    this.#socket.destroy();
  }

  #onSocketClosed(): void {
    clearTimeout(this.#timeoutTimer);
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#events.onEnd(this.#endKind ?? 'timeout', this.#errorText);
  }
}

function endOf(error: NodeJS.ErrnoException): ConnectionEnd {
  return ['ECONNREFUSED', 'ECONNRESET', 'EPIPE'].includes(error.code ?? '') ? 'rst' : 'timeout';
}

function rejectionText(failure: StreamFailure): string {
  return `refused: ${failure}`;
}
