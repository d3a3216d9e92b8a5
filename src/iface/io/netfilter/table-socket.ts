import { errorText } from '../../../lib/errors.ts';
import {
  DUMP_TABLES,
  type LegacyTables,
  legacyTableIn,
  replacingLegacyTables,
  toLegacyTable,
} from '../../netfilter/legacy-tables.ts';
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
  #legacyTables: LegacyTables = new Set();
  /** Resolves once lbd has listed the nftables tables that an older version left. Requests and `close()` wait for it, to stay in order. */
  readonly #legacyTablesListed: Promise<unknown> | undefined;

  constructor(store: SocketStore) {
    this.#fdStore = store;
    if (store.descriptor === undefined) return;
    this.#socket = new NetfilterSocket(store.descriptor);
    const onMessage = (message: NetfilterMessage): void => {
      const table = legacyTableIn(message);
      if (table !== undefined) this.#legacyTables.add(table);
    };
    // Ignore errors from listing the tables: the first nftables change will fail too, and report them.
    this.#legacyTablesListed = this.#socket.query(DUMP_TABLES, onMessage).catch(() => {});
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
    await this.#legacyTablesListed;
    return socket?.query(toLegacyTable(request, this.#legacyTables), onMessage);
  }

  /** Applies the changes atomically. Resolves with the error if the kernel rejects them. */
  async change(requests: Iterable<NetfilterRequest>): Promise<string | undefined> {
    try {
      if (this.#socket === undefined) {
        this.#socket = NetfilterSocket.open();
        this.#fdStore.keep(this.#socket.fd);
      }
      const socket = this.#socket;
      await this.#legacyTablesListed;
      const remainingLegacy = new Set(this.#legacyTables);
      const failure = await socket.change(
        remainingLegacy.size === 0 ? requests : replacingLegacyTables(requests, remainingLegacy),
      );
      if (failure === undefined) this.#legacyTables = this.#legacyTables.intersection(remainingLegacy);
      return failure;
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
    await this.#legacyTablesListed;
    this.#legacyTables = new Set();
    await socket?.close();
  }
}
