import { REWRITING_REFUSED } from '../../../lib/container-limits.ts';
import { BOTH_FAMILIES, type Family, familyOf } from '../../../lib/ip.ts';
import { readElements } from '../../../nft/io/read-table.ts';
import { type SocketStore, TableSocket } from '../../../nft/io/table-socket.ts';
import { concatRequests } from '../../../nft/message.ts';
import {
  type CountedElement,
  changeElements,
  FORMER_HOST_TABLE,
  hostMap,
  MAPS,
  type MapElement,
} from '../former-host-table.ts';

/** Programs the nftables tables that forward packets of older connections to a VIP's previous owners. */
export class FormerHostDriver {
  readonly #socket: TableSocket;
  readonly #createdFamilies = new Set<Family>();
  /** The IP families whose nftables table must be replaced: an earlier lbd process left it, or the kernel rejected a change. */
  readonly #staleFamilies = new Set<Family>();

  constructor(store: SocketStore) {
    this.#socket = new TableSocket(store);
  }

  /** Reads the forwarding maps' elements and counters from the kernel, including those that an earlier lbd process left. */
  async elements(): Promise<readonly CountedElement[]> {
    const elements: CountedElement[] = [];
    if (!this.#socket.isOpen) return elements;
    for (const family of BOTH_FAMILIES)
      for (const map of MAPS) {
        const found = await readElements(this.#socket, FORMER_HOST_TABLE.in(family), hostMap(family, map));
        if (found !== undefined && !this.#createdFamilies.has(family)) this.#staleFamilies.add(family);
        for (const { key, value: host, packets } of found ?? [])
          elements.push({ map, ifIndex: key[0], ip: key[1], host, packets });
      }
    return elements;
  }

  /**
   * Removes and adds nftables map elements. Resolves with the reason if the kernel rejects a change. Calls must not overlap. On the
   * first call and after a failure, the table is recreated with only the `added` elements.
   */
  async change(removed: readonly MapElement[], added: readonly MapElement[]): Promise<string | undefined> {
    for (const family of BOTH_FAMILIES) {
      const hasFamily = ({ ip }: MapElement) => familyOf(ip) === family;
      const failure = await this.#changeFamily(family, removed.filter(hasFamily), added.filter(hasFamily));
      if (failure === undefined) continue;
      this.#markStale();
      return failure;
    }
    return undefined;
  }

  async remove(): Promise<void> {
    this.#resetState();
    await this.#socket.remove(FORMER_HOST_TABLE.remove());
  }

  /** Closes the netlink socket. The nftables tables that it owns stay in the kernel as long as systemd keeps a copy of it. */
  async close(): Promise<void> {
    this.#resetState();
    await this.#socket.close();
  }

  #resetState(): void {
    this.#createdFamilies.clear();
    this.#staleFamilies.clear();
  }

  async #changeFamily(
    family: Family,
    removed: readonly MapElement[],
    added: readonly MapElement[],
  ): Promise<string | undefined> {
    const isCreated = this.#createdFamilies.has(family);
    if (added.length === 0 && !this.#staleFamilies.has(family) && !(isCreated && removed.length > 0))
      return undefined;
    const apply = (canSetTtl: boolean) =>
      this.#socket.change(
        isCreated
          ? changeElements(family, removed, added)
          : concatRequests(
              FORMER_HOST_TABLE.only(family).replace(canSetTtl),
              changeElements(family, [], added),
            ),
      );
    let failure = await apply(true);
    if (failure === REWRITING_REFUSED) failure = await apply(false);
    if (failure !== undefined) return failure;
    this.#createdFamilies.add(family);
    this.#staleFamilies.delete(family);
    return undefined;
  }

  #markStale(): void {
    for (const family of this.#createdFamilies) this.#staleFamilies.add(family);
    this.#createdFamilies.clear();
  }
}
