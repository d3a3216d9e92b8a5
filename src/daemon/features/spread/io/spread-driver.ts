import { type SocketStore, TableSocket } from '../../../../iface/io/netfilter/table-socket.ts';
import {
  inOrder,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../../../../iface/netfilter/netfilter-message.ts';
import { type Family, familyOf, type Ip } from '../../../../lib/ip.ts';
import type { ConnectionCount } from '../measured-shares.ts';
import { countsIn } from '../nft/connection-counts.ts';
import { changeNodePorts, type NodePort, removeNodePorts, replaceNodePorts } from '../nft/node-port-table.ts';
import { type Passed, PassedSum, passedIn } from '../nft/passed-counters.ts';
import { removeSearchTables, replaceSearchTables, type SearchRules } from '../nft/search-table.ts';
import { dumpServed, removeServedTables, replaceServedTables, servedFamilies } from '../nft/served-table.ts';
import {
  changeServers,
  removeServerTables,
  replaceServerTable,
  type ServedAddress,
} from '../nft/server-table.ts';
import {
  chainTo,
  dumpPassed,
  dumpSpreadTable,
  removeSpreadTable,
  renewAddresses,
  replaceSpreadTable,
  type SpreadAddressEntry,
  type SpreadRules,
} from '../nft/spread-table.ts';

const BOTH = ['v4', 'v6'] as const;

/**
 * Has the kernel share out the traffic of addresses. Addresses have a timeout, so that sharing ends when lbd hangs: the tables stay for as
 * long as their socket.
 */
export class SpreadDriver {
  readonly #socket: TableSocket;
  /** What the kernel has, as text; undefined while that is not known. */
  #present: { readonly spread: string; readonly search: string } | undefined;
  /** The table is of this process, not of an earlier one. */
  #isOwn = false;
  readonly #passed = new PassedSum();
  /** The same by chain and VIP, with a space between them. */
  readonly #passedByVip = new PassedSum();
  #servedFamilies: readonly Family[] = [];
  /** The servers in the kernel, as text, for each family whose table is of this process. */
  readonly #served = new Map<Family, string>();
  /** The same for the ports of nodes. */
  readonly #reached = new Map<Family, string>();
  /** Those of these two maps for which no unused table of an earlier process is left. */
  readonly #swept = new Set<Map<Family, string>>();

  constructor(store: SocketStore) {
    this.#socket = new TableSocket(store);
  }

  /** The kernel still has the rules of an earlier process. */
  get hasEarlierRules(): boolean {
    return this.#socket.hasEarlierTables;
  }

  /** Resolves with the reason when the kernel refuses. One call at a time. */
  async update(
    spread: SpreadRules,
    search: SearchRules,
    addresses: readonly SpreadAddressEntry[],
  ): Promise<string | undefined> {
    const wanted = { spread: JSON.stringify(spread), search: JSON.stringify(search) };
    const isNew = wanted.spread !== this.#present?.spread;
    // While the kernel replaces a table, a packet may pass by both. So leave those alone that stay the same, as in a drain.
    const isSearchNew = wanted.search !== this.#present?.search;
    this.#present = undefined;
    // The counters go with the table. Misses only what comes in before the kernel has the new one.
    if (isNew) await this.#count();
    const spreadRequests = isNew
      ? inOrder(replaceSpreadTable(spread, addresses), replaceServedTables(spread.ports))
      : renewAddresses(addresses);
    const failure = await this.#socket.change(
      isSearchNew ? inOrder(spreadRequests, replaceSearchTables(search)) : spreadRequests,
    );
    if (failure !== undefined) return failure;
    this.#present = wanted;
    if (isNew) this.#restartCounts(servedFamilies(spread.ports));
    this.#isOwn = true;
    return undefined;
  }

  /** Keeps the rules as they are, also those of an earlier process, and these addresses in them. */
  async renew(addresses: readonly SpreadAddressEntry[]): Promise<void> {
    if (this.#socket.isOpen) await this.#socket.change(renewAddresses(addresses));
  }

  /** Has connections to these addresses reach a server, on whichever host they arrive. Resolves with the reason when the kernel refuses. */
  async serve(addresses: readonly ServedAddress[]): Promise<string | undefined> {
    return this.#place(this.#served, addresses, replaceServerTable, changeServers, removeServerTables);
  }

  /** Has connections of this host to shared addresses reach a node. Resolves with the reason when the kernel refuses. */
  async reach(ports: readonly NodePort[]): Promise<string | undefined> {
    return this.#place(this.#reached, ports, replaceNodePorts, changeNodePorts, removeNodePorts);
  }

  /** Creates the table of each family when it is needed first, and then changes only its elements. */
  async #place<Entry extends { readonly ip: Ip }>(
    present: Map<Family, string>,
    wanted: readonly Entry[],
    replace: (family: Family, entries: readonly Entry[]) => Iterable<NetfilterRequest>,
    change: (family: Family, entries: readonly Entry[]) => Iterable<NetfilterRequest>,
    remove: (families: readonly Family[]) => Iterable<NetfilterRequest>,
  ): Promise<string | undefined> {
    if (this.hasEarlierRules && this.#socket.isOpen && !this.#swept.has(present)) {
      // Nothing else would replace the tables of an earlier process that this one does not need.
      const unused = BOTH.filter((family) => !wanted.some(({ ip }) => familyOf(ip) === family));
      const failure = unused.length === 0 ? undefined : await this.#socket.change(remove(unused));
      if (failure !== undefined) return failure;
    }
    this.#swept.add(present);
    for (const family of BOTH) {
      const entries = wanted.filter(({ ip }) => familyOf(ip) === family);
      const text = JSON.stringify(entries);
      const before = present.get(family);
      if (text === before || (before === undefined && entries.length === 0)) continue;
      const changes = before === undefined ? replace : change;
      const failure = await this.#socket.change(changes(family, entries));
      if (failure !== undefined) return failure;
      present.set(family, text);
    }
    return undefined;
  }

  /** What was counted since the last call, also in tables that are gone. Hosts have the names of their chains. */
  async takePassed(): Promise<{
    readonly byHost: ReadonlyMap<string, Passed>;
    readonly byVip: readonly ConnectionCount[];
  }> {
    await this.#count();
    const byVip = [...this.#passedByVip.take()].flatMap(([key, { connections }]) => {
      const [host = '', ip = ''] = key.split(' ');
      return connections === 0 ? [] : [{ ip: ip as Ip, host, connections }];
    });
    return { byHost: this.#passed.take(), byVip };
  }

  async remove(): Promise<void> {
    if (!this.#socket.isOpen) return;
    await this.#count();
    this.#forget();
    await this.#socket.remove([
      ...removeSpreadTable(),
      ...removeServedTables(),
      ...removeSearchTables(),
      ...removeServerTables(BOTH),
      ...removeNodePorts(BOTH),
    ]);
  }

  /** The tables stay as long as the service manager has the socket. */
  async close(): Promise<void> {
    this.#forget();
    await this.#socket.close();
  }

  #forget(): void {
    this.#present = undefined;
    this.#isOwn = false;
    this.#served.clear();
    this.#reached.clear();
    this.#restartCounts([]);
  }

  #restartCounts(families: readonly Family[]): void {
    this.#passed.restart();
    this.#passedByVip.restart();
    this.#servedFamilies = families;
  }

  async #count(): Promise<void> {
    if (!this.#isOwn) return;
    // Figures are no reason to keep hosts from their shares.
    const ask = (request: NetfilterRequest, take: (message: NetfilterMessage) => void) =>
      this.#socket.ask(request, take).catch(() => {});
    const here = chainTo(undefined);
    const busy: string[] = [];
    await ask(dumpSpreadTable(), (message) => {
      const counted = passedIn(message);
      if (counted === undefined) return;
      const added = this.#passed.saw(counted.chain, counted.passed);
      if (added.connections > 0 && counted.chain !== here) busy.push(counted.chain);
    });
    const sets = [
      ...busy.map((chain) => [chain, dumpPassed(chain)] as const),
      ...this.#servedFamilies.map((family) => [here, dumpServed(family)] as const),
    ];
    for (const [chain, request] of sets)
      await ask(request, (message) => {
        for (const { ip, connections } of countsIn(message))
          this.#passedByVip.saw(`${chain} ${ip}`, { connections });
      });
  }
}
