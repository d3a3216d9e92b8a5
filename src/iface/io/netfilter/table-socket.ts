import { errorText } from '../../../lib/errors.ts';
import {
  DUMP_TABLES,
  type LegacyTables,
  legacyTableIn,
  succeeding,
  toLegacyTable,
} from '../../netfilter/legacy-tables.ts';
import type { NetfilterMessage, NetfilterRequest } from '../../netfilter/netfilter-message.ts';
import { NetfilterSocket } from './netfilter-socket.ts';

/** Where the service manager keeps the socket for the next process. */
export type SocketStore = {
  /** What the previous process left there. */
  readonly descriptor: number | undefined;
  readonly keep: (fd: number) => void;
  readonly drop: () => void;
};

/**
 * The socket to which tables of nf_tables belong: the kernel removes them when no process has it open any more. So nothing stays after lbd,
 * however it ends, and a socket that the service manager keeps brings the rules over a restart or a kill.
 */
export class TableSocket {
  readonly #store: SocketStore;
  #socket: NetfilterSocket | undefined;
  #legacy: LegacyTables = new Set();
  /** Resolves when `#legacy` is known. Every request and `close()` wait for it, so they keep their order. */
  readonly #ready: Promise<unknown> | undefined;

  constructor(store: SocketStore) {
    this.#store = store;
    if (store.descriptor === undefined) return;
    this.#socket = new NetfilterSocket(store.descriptor);
    const take = (message: NetfilterMessage): void => {
      const table = legacyTableIn(message);
      if (table !== undefined) this.#legacy.add(table);
    };
    // A socket that fails here fails for the first change too, which reports it.
    this.#ready = this.#socket.ask(DUMP_TABLES, take).catch(() => {});
  }

  /** The kernel still has the tables of an earlier process. */
  get hasEarlierTables(): boolean {
    return this.#store.descriptor !== undefined;
  }

  /** Whether there may be tables. */
  get isOpen(): boolean {
    return this.#socket !== undefined;
  }

  /** As `NetfilterSocket.ask()`. Without tables there is no answer. */
  async ask(
    request: NetfilterRequest,
    take: (message: NetfilterMessage) => void,
  ): Promise<string | undefined> {
    const socket = this.#socket;
    await this.#ready;
    return socket?.ask(toLegacyTable(request, this.#legacy), take);
  }

  /** The kernel makes all changes together or not at all. Resolves with the reason when it refuses. */
  async change(requests: Iterable<NetfilterRequest>): Promise<string | undefined> {
    try {
      if (this.#socket === undefined) {
        this.#socket = NetfilterSocket.open();
        this.#store.keep(this.#socket.fd);
      }
      const socket = this.#socket;
      await this.#ready;
      const left = new Set(this.#legacy);
      const failure = await socket.change(left.size === 0 ? requests : succeeding(requests, left));
      if (failure === undefined) this.#legacy = this.#legacy.intersection(left);
      return failure;
    } catch (error) {
      return errorText(error);
    }
  }

  /** Removes the tables by these requests, and the socket from its store. */
  async remove(requests: Iterable<NetfilterRequest>): Promise<void> {
    if (this.#socket === undefined) return;
    await this.change(requests);
    this.#store.drop();
    await this.close();
  }

  /** The tables stay as long as the service manager has the socket. */
  async close(): Promise<void> {
    const socket = this.#socket;
    this.#socket = undefined;
    await this.#ready;
    this.#legacy = new Set();
    await socket?.close();
  }
}
