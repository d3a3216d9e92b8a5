import { errorText } from '../../../lib/errors.ts';
import type { NetfilterMessage, NetfilterRequest } from '../../netfilter/netfilter-message.ts';
import { NetfilterSocket } from './netfilter-socket.ts';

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
    return this.#socket?.query(request, onMessage);
  }

  /** Applies the changes atomically. Resolves with the error if the kernel rejects them. */
  async change(requests: Iterable<NetfilterRequest>): Promise<string | undefined> {
    try {
      if (this.#socket === undefined) {
        this.#socket = NetfilterSocket.open();
        this.#fdStore.keep(this.#socket.fd);
      }
      return await this.#socket.change(requests);
    } catch (error) {
      return errorText(error);
    }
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
    await socket?.close();
  }
}
