import { type SocketStore, TableSocket } from '../../../../iface/io/netfilter/table-socket.ts';
import { concatRequests } from '../../../../iface/netfilter/netfilter-message.ts';
import { type Family, familyOf, type Ip } from '../../../../lib/ip.ts';
import {
  changeFilter,
  elementCount,
  type FilterEntry,
  removeFilterTable,
  replaceFilterTable,
} from '../filter-table.ts';
import type { VipPorts } from '../vip-ports.ts';

const FAMILIES: readonly Family[] = ['v4', 'v6'];
/** Start a new netlink batch after this many set elements, so that each batch fits the socket's send buffer. */
export const MAX_BATCH_ELEMENTS = 50_000;

type Filters = ReadonlyMap<Ip, { readonly ports: VipPorts }>;
type Batch = { readonly removed: FilterEntry[]; readonly added: FilterEntry[] };

/** Programs the `lbd-ports` nftables tables, which drop packets to a VIP unless they are for a port of its Services. */
export class FilterDriver {
  readonly #socket: TableSocket;
  /** The VIPs and ports in the kernel, by IP family. A family is absent while that is unknown: at startup and after a rejection. */
  readonly #programmedFilters = new Map<Family, Filters>();
  #hasKubeProxy = false;
  #hasEarlierRules: boolean;

  constructor(store: SocketStore) {
    this.#hasEarlierRules = store.descriptor !== undefined;
    this.#socket = new TableSocket(store);
  }

  get hasEarlierRules(): boolean {
    return this.#hasEarlierRules;
  }

  /** Programs each VIP's allowed ports, comparing lists by reference. Resolves with the reason on failure. Calls must not overlap. */
  async update(wanted: Filters, hasKubeProxy = false): Promise<string | undefined> {
    this.#hasEarlierRules = false;
    if (hasKubeProxy !== this.#hasKubeProxy) this.#programmedFilters.clear();
    this.#hasKubeProxy = hasKubeProxy;
    if (wanted.size === 0) {
      await this.remove();
      return undefined;
    }
    let failure: string | undefined;
    for (const family of FAMILIES) {
      const ofFamily = new Map(wanted.entries().filter(([ip]) => familyOf(ip) === family));
      const error = await this.#updateFamily(family, ofFamily);
      if (error === undefined) this.#programmedFilters.set(family, ofFamily);
      else this.#programmedFilters.delete(family);
      failure ??= error;
    }
    return failure;
  }

  async remove(): Promise<void> {
    this.#hasEarlierRules = false;
    this.#programmedFilters.clear();
    await this.#socket.remove(FAMILIES.flatMap(removeFilterTable));
  }

  /** Closes the netlink socket. The nftables tables that it owns stay in the kernel as long as systemd keeps a copy of it. */
  async close(): Promise<void> {
    this.#programmedFilters.clear();
    await this.#socket.close();
  }

  /** Updates the table of one IP family, or removes it if the family has no VIPs. */
  async #updateFamily(family: Family, wanted: Filters): Promise<string | undefined> {
    const programmed = this.#programmedFilters.get(family);
    if (wanted.size === 0)
      return programmed?.size === 0 ? undefined : this.#socket.change(removeFilterTable(family));
    let setup =
      programmed === undefined || programmed.size === 0 ? replaceFilterTable(family, this.#hasKubeProxy) : [];
    for (const { removed, added } of batchesOf(programmed ?? new Map(), wanted)) {
      const failure = await this.#socket.change(concatRequests(setup, changeFilter(family, removed, added)));
      if (failure !== undefined) return failure;
      setup = [];
    }
    return undefined;
  }
}

/** Splits the changes from `programmed` to `wanted` into netlink batches. All changes of one VIP stay in the same batch. */
function* batchesOf(programmed: Filters, wanted: Filters): Iterable<Batch> {
  let batch: Batch = { removed: [], added: [] };
  let elements = 0;
  for (const ip of new Set([...programmed.keys(), ...wanted.keys()])) {
    const [oldPorts, newPorts] = [programmed.get(ip)?.ports, wanted.get(ip)?.ports];
    if (oldPorts === newPorts) continue;
    if (oldPorts !== undefined) batch.removed.push({ ip, ports: oldPorts });
    if (newPorts !== undefined) batch.added.push({ ip, ports: newPorts });
    for (const ports of [oldPorts, newPorts]) if (ports !== undefined) elements += elementCount(ports);
    if (elements < MAX_BATCH_ELEMENTS) continue;
    yield batch;
    batch = { removed: [], added: [] };
    elements = 0;
  }
  if (elements > 0) yield batch;
}
