import { type SocketStore, TableSocket } from '../../../../iface/io/netfilter/table-socket.ts';
import type { NetfilterRequest } from '../../../../iface/netfilter/netfilter-message.ts';
import { type Family, familyOf } from '../../../../lib/ip.ts';
import {
  addElements,
  type CountedElement,
  deleteElements,
  dumpElements,
  type Element,
  elementsIn,
  MAPS,
  removeTables,
  replaceTable,
} from '../former-host-table.ts';

const FAMILIES: readonly Family[] = ['v4', 'v6'];

/** Programs the nftables tables that forward packets of older connections to a VIP's previous owners. */
export class FormerHostDriver {
  readonly #socket: TableSocket;
  /** Families whose table this process created. */
  readonly #made = new Set<Family>();
  /** Families whose table must be replaced: an earlier process left it, or the kernel rejected a change. */
  readonly #stale = new Set<Family>();

  constructor(store: SocketStore) {
    this.#socket = new TableSocket(store);
  }

  /** Reads the elements from the kernel, including those of an earlier process. */
  async elements(): Promise<readonly CountedElement[]> {
    const found: CountedElement[] = [];
    if (!this.#socket.isOpen) return found;
    for (const family of FAMILIES)
      for (const map of MAPS) {
        const failure = await this.#socket.ask(dumpElements(family, map), (part) =>
          found.push(...elementsIn(map, part)),
        );
        if (failure === undefined && !this.#made.has(family)) this.#stale.add(family);
      }
    return found;
  }

  /**
   * Removes and adds elements, one family at a time. The first call, and the first after a failure, replaces the table with one that
   * has only `added`. Resolves with the reason if the kernel rejects a change. Calls must not overlap.
   */
  async change(removed: readonly Element[], added: readonly Element[]): Promise<string | undefined> {
    const isOf = (family: Family) => (element: Element) => familyOf(element.ip) === family;
    for (const family of FAMILIES) {
      const failure = await this.#changeFamily(
        family,
        removed.filter(isOf(family)),
        added.filter(isOf(family)),
      );
      if (failure !== undefined) return this.#failed(failure);
    }
    return undefined;
  }

  async remove(): Promise<void> {
    this.#forget();
    await this.#socket.remove(removeTables());
  }

  /** The tables stay in the kernel as long as systemd keeps the socket. */
  async close(): Promise<void> {
    this.#forget();
    await this.#socket.close();
  }

  #forget(): void {
    this.#made.clear();
    this.#stale.clear();
  }

  async #changeFamily(
    family: Family,
    removed: readonly Element[],
    added: readonly Element[],
  ): Promise<string | undefined> {
    const isMade = this.#made.has(family);
    if (added.length === 0 && !this.#stale.has(family) && !(isMade && removed.length > 0)) return undefined;
    const changes = requestsFor(isMade ? deleteElements(removed) : replaceTable(family), added);
    const failure = await this.#socket.change(changes);
    if (failure !== undefined) return failure;
    this.#made.add(family);
    this.#stale.delete(family);
    return undefined;
  }

  #failed(failure: string): string {
    for (const family of this.#made) this.#stale.add(family);
    this.#made.clear();
    return failure;
  }
}

function* requestsFor(
  first: Iterable<NetfilterRequest>,
  added: readonly Element[],
): Iterable<NetfilterRequest> {
  yield* first;
  yield* addElements(added);
}
