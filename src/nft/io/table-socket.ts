import { setImmediate as nextTurn } from 'node:timers/promises';
import { errorText } from '../../lib/errors.ts';
import { packetBarrier } from '../../sys/sockets/packet-barrier.ts';
import { type NetfilterMessage, type NetfilterRequest, preEncode } from '../message.ts';
import { overlapOf } from '../table-overlap.ts';
import { NetfilterSocket } from './netfilter-socket.ts';

/** Building and encoding this many bytes takes a few milliseconds. The rules of a small table are fewer. */
const YIELD_AFTER_BYTES = 16_384;

/** Keeps a socket in systemd's file descriptor store for the next lbd process. */
export type SocketStore = {
  /** The socket inherited from the previous process, if any. */
  readonly descriptor: number | undefined;
  readonly keep: (fd: number) => void;
  readonly drop: () => void;
};

/** For a socket that systemd does not keep, so that its tables vanish with this process. */
export const NO_STORE: SocketStore = { descriptor: undefined, keep: () => {}, drop: () => {} };

/**
 * The socket that owns lbd's nftables tables. The kernel removes them when the last copy of the socket is closed, so nothing is left
 * behind however lbd exits. While systemd holds a copy, the rules survive a restart or a kill.
 */
export class TableSocket {
  readonly #fdStore: SocketStore;
  #socket: NetfilterSocket | undefined;
  /** Whether each table exists that this process has replaced or removed. Bounded by the names of lbd's tables. */
  readonly #existence = new Map<string, boolean>();
  /** Resolves when the last change is done. A change can take several batches, and nothing may come between them. */
  #lastChange: Promise<unknown> = Promise.resolve();

  constructor(store: SocketStore) {
    this.#fdStore = store;
    if (store.descriptor !== undefined) this.#socket = new NetfilterSocket(store.descriptor);
  }

  /** Whether the kernel still has nftables tables from the previous lbd process. */
  get hasEarlierTables(): boolean {
    return this.#fdStore.descriptor !== undefined;
  }

  /** Whether the netlink socket that owns lbd's nftables tables is open. */
  get isOpen(): boolean {
    return this.#socket !== undefined;
  }

  /** Sends a read request and passes each response to `onMessage`. Does nothing if the socket is not open. */
  async query(
    request: NetfilterRequest,
    onMessage: (message: NetfilterMessage) => void,
  ): Promise<string | undefined> {
    const socket = this.#socket;
    await this.#lastChange;
    return socket?.query(request, onMessage);
  }

  /** Applies the changes atomically, and lets no packet miss a replaced table. Resolves with the error if the kernel rejects them. */
  async change(requests: Iterable<NetfilterRequest>): Promise<string | undefined> {
    try {
      if (this.#socket === undefined) {
        this.#socket = NetfilterSocket.open();
        this.#fdStore.keep(this.#socket.fd);
      }
    } catch (error) {
      return errorText(error);
    }
    const socket = this.#socket;
    const result = this.#lastChange.then(() => this.#apply(socket, requests)).catch(errorText);
    this.#lastChange = result;
    return result;
  }

  async #apply(socket: NetfilterSocket, requests: Iterable<NetfilterRequest>): Promise<string | undefined> {
    const send = (batch: readonly NetfilterRequest[]) => socket.change(batch).catch(errorText);
    const batch = await preEncodeAll(requests);
    const { begin, end, existence } = overlapOf(
      batch,
      (key) => this.#existence.get(key) ?? this.hasEarlierTables,
    );
    // If the kernel rejects only the temporary tables, a replacement without them is better than outdated rules.
    const isOverlapping = begin.length > 0 && (await send(begin)) === undefined;
    if (isOverlapping) await packetBarrier();
    const batchFailure = await send(batch);
    if (isOverlapping) await packetBarrier();
    const endFailure = end.length > 0 ? await send(end) : undefined;
    const failure = batchFailure ?? endFailure;
    if (failure === undefined) for (const [key, exists] of existence) this.#existence.set(key, exists);
    return failure;
  }

  /** Sends the requests that delete the tables, then closes the socket and removes it from systemd's store. */
  async remove(requests: Iterable<NetfilterRequest>): Promise<void> {
    if (this.#socket === undefined) return;
    await this.change(requests);
    this.#fdStore.drop();
    await this.close();
  }

  /** Closes the netlink socket. The nftables tables that it owns stay for as long as systemd holds a copy of the socket. */
  async close(): Promise<void> {
    const socket = this.#socket;
    this.#socket = undefined;
    await this.#lastChange;
    await socket?.close();
  }
}

/** Yields to the event loop in between, because building and encoding thousands of elements or rules takes a long time. */
async function preEncodeAll(requests: Iterable<NetfilterRequest>): Promise<readonly NetfilterRequest[]> {
  const batch: NetfilterRequest[] = [];
  let bytes = 0;
  for (const request of Iterator.from(requests).map(preEncode)) {
    batch.push(request);
    for (const [, value] of request.attributes) if (value instanceof Uint8Array) bytes += value.length;
    if (bytes < YIELD_AFTER_BYTES) continue;
    bytes = 0;
    await nextTurn();
  }
  return batch;
}
