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

/** Programs the active-active tables. They last as long as their socket, so each VIP's entry has a timeout in case lbd hangs. */
export class SpreadDriver {
  readonly #socket: TableSocket;
  /** A fingerprint of the rules in the kernel. Undefined while their state is unknown. */
  #present: { readonly spread: string; readonly search: string } | undefined;
  /** Whether this process created the table, rather than an earlier one. */
  #isOwn = false;
  readonly #passed = new PassedSum();
  /** Counters keyed by chain and VIP, separated by a space. */
  readonly #passedByVip = new PassedSum();
  #servedFamilies: readonly Family[] = [];
  /** A fingerprint of the `lbd-servers` elements, for each family whose table this process created. */
  readonly #served = new Map<Family, string>();
  /** A fingerprint of the `lbd-node-ports` elements, for each family whose table this process created. */
  readonly #reached = new Map<Family, string>();
  /** The fingerprint maps whose unused tables from an earlier process have already been removed. */
  readonly #swept = new Set<Map<Family, string>>();

  constructor(store: SocketStore) {
    this.#socket = new TableSocket(store);
  }

  /** Whether the kernel still has the rules of an earlier process. */
  get hasEarlierRules(): boolean {
    return this.#socket.hasEarlierTables;
  }

  /** Resolves with the reason if the kernel rejects the change. Calls must not overlap. */
  async update(
    spread: SpreadRules,
    search: SearchRules,
    addresses: readonly SpreadAddressEntry[],
  ): Promise<string | undefined> {
    const wanted = { spread: JSON.stringify(spread), search: JSON.stringify(search) };
    const isNew = wanted.spread !== this.#present?.spread;
    // While a table is replaced, a packet may miss both the old and the new one. So keep unchanged search tables, as in a drain.
    const isSearchNew = wanted.search !== this.#present?.search;
    this.#present = undefined;
    // Read the counters before they vanish with the table. Only traffic until the replacement goes uncounted.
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

  /** Renews the timeouts of these VIPs and keeps the rules, including those of an earlier process. */
  async renew(addresses: readonly SpreadAddressEntry[]): Promise<void> {
    if (this.#socket.isOpen) await this.#socket.change(renewAddresses(addresses));
  }

  /** Directs connections to `[[address]]` VIPs to a server, on whichever host they arrive. Resolves with the reason on failure. */
  async serve(addresses: readonly ServedAddress[]): Promise<string | undefined> {
    return this.#place(this.#served, addresses, replaceServerTable, changeServers, removeServerTables);
  }

  /** Directs this host's own connections to active-active VIPs to a NodePort. Resolves with the reason on failure. */
  async reach(ports: readonly NodePort[]): Promise<string | undefined> {
    return this.#place(this.#reached, ports, replaceNodePorts, changeNodePorts, removeNodePorts);
  }

  /** Creates each family's table when it is first needed, and afterwards changes only its elements. */
  async #place<Entry extends { readonly ip: Ip }>(
    present: Map<Family, string>,
    wanted: readonly Entry[],
    replace: (family: Family, entries: readonly Entry[]) => Iterable<NetfilterRequest>,
    change: (family: Family, entries: readonly Entry[]) => Iterable<NetfilterRequest>,
    remove: (families: readonly Family[]) => Iterable<NetfilterRequest>,
  ): Promise<string | undefined> {
    if (this.hasEarlierRules && this.#socket.isOpen && !this.#swept.has(present)) {
      // Remove an earlier process's tables that this one does not need, because nothing else would replace them.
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

  /** Returns the counts since the last call, including those of replaced tables. Hosts are identified by chain name. */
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

  /** The tables stay in the kernel as long as systemd keeps the socket. */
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
    // Ignore errors: a failure to read statistics must not block rule updates.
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
