import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { InstalledTables } from '../../../nft/io/installed-tables.ts';
import { readCounters } from '../../../nft/io/read-table.ts';
import { type SocketStore, TableSocket } from '../../../nft/io/table-socket.ts';
import { concatRequests } from '../../../nft/message.ts';
import { ARP_TABLE } from '../arp-table.ts';
import { BACKEND_CHAIN, hasNetworkRules } from '../closed-nic-table.ts';
import {
  changeBackends,
  changeFilter,
  elementCount,
  FILTER_TABLE,
  type FilterEntry,
} from '../filter-table.ts';
import type { Backend } from '../local-backends.ts';
import { isEmpty, type NetworkFilters, NO_NETWORK_FILTERS } from '../network-filters.ts';
import type { VipFilter } from '../vip-ports.ts';

/** Start a new netlink batch after this many set elements, so that each batch fits the socket's send buffer. */
export const MAX_BATCH_ELEMENTS = 50_000;

/** Begins the reason for a failed update if the kernel has accepted all other tables. */
export const ARP_TABLE_ONLY = 'only the arp table: ';

type Filters = ReadonlyMap<Ip, VipFilter>;
type VipChange = { readonly ip: Ip; readonly before: VipFilter | undefined; readonly after?: VipFilter };
type FilterChange = { readonly removed: FilterEntry[]; readonly added: FilterEntry[] };

/** Programs the `lbd-ports` nftables tables, which drop packets to a VIP unless they are for a port of its Services. */
export class FilterDriver {
  readonly #socket: TableSocket;
  /** The VIPs and ports in the kernel, by IP family. A family is absent while that is unknown: at startup and after a rejection. */
  readonly #programmedFilters = new Map<Family, Map<Ip, VipFilter>>();
  readonly #programmedBackends = new Map<Family, ReadonlyMap<string, Backend>>();
  #hasKubeProxy = false;
  #networks = NO_NETWORK_FILTERS;
  readonly #arpTable: InstalledTables<NetworkFilters>;
  #hasEarlierRules: boolean;
  #hasOutdatedRules = false;

  constructor(store: SocketStore) {
    this.#hasEarlierRules = store.descriptor !== undefined;
    this.#socket = new TableSocket(store);
    this.#arpTable = new InstalledTables(this.#socket, ARP_TABLE);
  }

  get hasEarlierRules(): boolean {
    return this.#hasEarlierRules;
  }

  /** Whether the kernel has rejected the last update of a table that it still has, and which may now drop new ports. */
  get hasOutdatedRules(): boolean {
    return this.#hasOutdatedRules;
  }

  /** Programs each VIP's allowed ports, comparing lists by reference. Resolves with the reason on failure. Calls must not overlap. */
  async update(
    wanted: Filters,
    hasKubeProxy = false,
    networks = NO_NETWORK_FILTERS,
    backends: readonly Backend[] = [],
  ): Promise<string | undefined> {
    this.#hasEarlierRules = false;
    const hasOtherNetworks = JSON.stringify(networks) !== JSON.stringify(this.#networks);
    if (hasKubeProxy !== this.#hasKubeProxy || hasOtherNetworks) this.#programmedFilters.clear();
    this.#hasKubeProxy = hasKubeProxy;
    this.#networks = networks;
    if (wanted.size === 0 && isEmpty(networks)) {
      await this.remove();
      return undefined;
    }
    let failure: string | undefined;
    let hasOutdatedRules = false;
    for (const family of BOTH_FAMILIES) {
      const error =
        (await this.#updateFamily(family, wanted)) ?? (await this.#updateBackends(family, backends));
      if (error !== undefined) this.#programmedFilters.delete(family);
      failure ??= error;
      hasOutdatedRules ||= error !== undefined && (await this.#isInKernel(family));
    }
    this.#hasOutdatedRules = hasOutdatedRules;
    const arpFailure = await this.#updateArpTable(networks);
    return failure ?? (arpFailure && `${ARP_TABLE_ONLY}${arpFailure}`);
  }

  /** The number of packets to backends that closed NICs have dropped since the tables were last replaced. Undefined if unreadable. */
  async backendDrops(): Promise<number | undefined> {
    let packets = 0;
    for (const family of BOTH_FAMILIES) {
      const counters = await readCounters(this.#socket, FILTER_TABLE.in(family));
      if (counters === undefined) return undefined;
      packets += counters.find(({ chain }) => chain === BACKEND_CHAIN)?.packets ?? 0;
    }
    return packets;
  }

  async remove(): Promise<void> {
    this.#hasEarlierRules = false;
    this.#hasOutdatedRules = false;
    this.#programmedFilters.clear();
    if (this.#socket.isOpen) await this.#updateArpTable(NO_NETWORK_FILTERS);
    await this.#socket.remove(FILTER_TABLE.remove());
  }

  /** Closes the netlink socket. The nftables tables that it owns stay in the kernel as long as systemd keeps a copy of it. */
  async close(): Promise<void> {
    this.#programmedFilters.clear();
    await this.#socket.close();
  }

  async #isInKernel(family: Family): Promise<boolean> {
    const counters = await readCounters(this.#socket, FILTER_TABLE.in(family));
    return counters !== undefined && counters.length > 0;
  }

  /** Updates the table of one IP family, or removes it if it has nothing to filter. */
  async #updateFamily(family: Family, wanted: Filters): Promise<string | undefined> {
    const known = this.#programmedFilters.get(family);
    const needsTable = ({ size }: Filters) => size > 0 || hasNetworkRules(family, this.#networks);
    const hasTable = known === undefined ? undefined : needsTable(known);
    const programmed = known ?? new Map<Ip, VipFilter>();
    const changes = takeChanges(family, programmed, wanted);
    // `update()` forgets this if the kernel rejects a change.
    this.#programmedFilters.set(family, programmed);
    if (hasTable !== true) this.#programmedBackends.delete(family);
    if (!needsTable(programmed))
      return hasTable === false ? undefined : this.#socket.change(FILTER_TABLE.in(family).remove());
    let setup =
      hasTable === true
        ? []
        : [
            ...FILTER_TABLE.only(family).replace({
              hasKubeProxy: this.#hasKubeProxy,
              networks: this.#networks,
            }),
          ];
    for (const { removed, added } of batchesOf(changes)) {
      const failure = await this.#socket.change(concatRequests(setup, changeFilter(family, removed, added)));
      if (failure !== undefined) return failure;
      setup = [];
    }
    return setup.length === 0 ? undefined : this.#socket.change(setup);
  }

  async #updateBackends(family: Family, backends: readonly Backend[]): Promise<string | undefined> {
    const programmed = this.#programmedBackends.get(family) ?? new Map<string, Backend>();
    const wanted = new Map(
      backends.filter(({ ip }) => familyOf(ip) === family).map((each) => [backendKey(each), each]),
    );
    for (const [change, from, except] of [
      ['add', wanted, programmed],
      ['remove', programmed, wanted],
    ] as const) {
      const changed = [...from].flatMap(([key, backend]) => (except.has(key) ? [] : backend));
      while (changed.length > 0) {
        const failure = await this.#socket.change(
          changeBackends(family, change, changed.splice(0, MAX_BATCH_ELEMENTS)),
        );
        if (failure !== undefined) return failure;
      }
    }
    this.#programmedBackends.set(family, wanted);
    return undefined;
  }

  /** Uses a batch of its own. A kernel without the `arp` family rejects even the removal, but then it has no such table. */
  async #updateArpTable(networks: NetworkFilters): Promise<string | undefined> {
    const failure = await this.#arpTable.apply(networks);
    if (failure === undefined || ARP_TABLE.build('arp', networks) !== undefined) return failure;
    this.#arpTable.forget();
    return undefined;
  }
}

function backendKey({ nic, ip, protocol, port }: Backend): string {
  return `${nic.ifIndex} ${ip} ${protocol} ${port}`;
}

/** Makes `programmed` equal to the VIPs of one IP family in `wanted`, and returns what that changed. */
function takeChanges(family: Family, programmed: Map<Ip, VipFilter>, wanted: Filters): readonly VipChange[] {
  const changes: VipChange[] = [];
  let wantedCount = 0;
  for (const [ip, after] of wanted) {
    const before = programmed.get(ip);
    if (before === undefined && familyOf(ip) !== family) continue;
    wantedCount += 1;
    if (before === after) continue;
    programmed.set(ip, after);
    if (before?.ports !== after.ports || before.closedNic !== after.closedNic)
      changes.push({ ip, before, after });
  }
  if (programmed.size === wantedCount) return changes;
  for (const [ip, before] of programmed) {
    if (wanted.has(ip)) continue;
    programmed.delete(ip);
    changes.push({ ip, before });
  }
  return changes;
}

/** Splits the changes into netlink batches. All changes of one VIP stay in the same batch. */
function* batchesOf(changes: readonly VipChange[]): Iterable<FilterChange> {
  let batch: FilterChange = { removed: [], added: [] };
  let elements = 0;
  for (const { ip, before, after } of changes) {
    if (before !== undefined) batch.removed.push({ ip, ...before });
    if (after !== undefined) batch.added.push({ ip, ...after });
    for (const filter of [before, after]) if (filter !== undefined) elements += elementCount(filter);
    if (elements < MAX_BATCH_ELEMENTS) continue;
    yield batch;
    batch = { removed: [], added: [] };
    elements = 0;
  }
  if (elements > 0) yield batch;
}
