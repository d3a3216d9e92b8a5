import type { Logger } from '../../../lib/log/logger.ts';
import {
  type FreeAddressDrops,
  NO_DROPS,
  replaceFreeAddressTables,
} from '../../netfilter/free-address-table.ts';
import { type SocketStore, TableSocket } from './table-socket.ts';

/** Installs nftables rules that drop packets to unallocated IPs in an advertised prefix. They would loop between host and router. */
export class FreeAddressDriver {
  readonly #socket: TableSocket;
  readonly #logger: Logger;
  /** The prefixes and NICs of the installed nftables rules, as JSON. Used to skip identical updates; undefined if unknown. */
  #installedJson: string | undefined;
  #failure: string | undefined;

  constructor(store: SocketStore, logger: Logger) {
    this.#socket = new TableSocket(store);
    this.#logger = logger;
  }

  /**
   * Installs the drop rules for `drops`. Calls must not overlap. If the kernel rejects the rules, the packets loop back to the
   * router, which does less harm than dropping them along with replies to clients.
   */
  async update(drops: FreeAddressDrops): Promise<void> {
    if (drops.aggregates.length === 0 || drops.routerNics.length === 0) return this.#remove();
    const desiredJson = JSON.stringify(drops);
    if (desiredJson === this.#installedJson) return;
    const failure = await this.#socket.change(replaceFreeAddressTables(drops));
    this.#installedJson = failure === undefined ? desiredJson : undefined;
    if (failure !== undefined && failure !== this.#failure)
      this.#logger.warn({ error: failure }, 'free-addresses.not-dropped');
    this.#failure = failure;
  }

  /** Why the drop rules could not be installed; undefined if they are installed or not needed. */
  get failure(): string | undefined {
    return this.#failure;
  }

  /** Closes the netlink socket. The nftables tables that it owns stay for as long as systemd holds a copy of the socket. */
  async close(): Promise<void> {
    this.#installedJson = undefined;
    await this.#socket.close();
  }

  async #remove(): Promise<void> {
    this.#failure = undefined;
    this.#installedJson = undefined;
    await this.#socket.remove(replaceFreeAddressTables(NO_DROPS));
  }
}
