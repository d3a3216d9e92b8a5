import { BOTH_FAMILIES, type Family, type Ip } from '../../../lib/ip.ts';
import { InstalledTables } from '../../../nft/io/installed-tables.ts';
import { readCounters, readElements } from '../../../nft/io/read-table.ts';
import { type SocketStore, TableSocket } from '../../../nft/io/table-socket.ts';
import { concatRequests } from '../../../nft/message.ts';
import type { TableRequests } from '../../../nft/requests.ts';
import type { FilledSet } from '../../../nft/sets.ts';
import type { ConnectionCount } from '../measured-shares.ts';
import { countingSet } from '../nft/connection-counts.ts';
import { DATAGRAM_TABLE, renewDatagramTable, renewDatagramTables } from '../nft/datagram-table.ts';
import { NODE_PORT_TABLE, type NodePort } from '../nft/node-port-table.ts';
import { type DelayedAddress, SEARCH_TABLE, type SearchRules, setResetDelays } from '../nft/search-table.ts';
import { SERVED_TABLE, servedFamilies } from '../nft/served-table.ts';
import { SERVER_TABLE, type ServedAddress } from '../nft/server-table.ts';
import {
  chainTo,
  renewAddresses,
  SPREAD_TABLE,
  type SpreadAddressEntry,
  type SpreadRules,
} from '../nft/spread-table.ts';
import { type Traffic, TrafficSum } from '../nft/traffic-counters.ts';

/** Programs the active-active nftables tables. Each VIP's entry has a timeout, so that it expires if lbd hangs. */
export class SpreadDriver {
  readonly #socket: TableSocket;
  /** A fingerprint of the rules in the kernel. Undefined while their state is unknown. */
  #rulesFingerprint: { readonly spread: string; readonly search: string } | undefined;
  /** Whether this process, rather than an earlier one, created the `netdev lbd` table. Only then are its counters read. */
  #hasCreatedTable = false;
  #hasResetDelays = false;
  readonly #trafficByHost = new TrafficSum();
  /** New connections per serving host and VIP. The key is the host's nftables chain and the VIP, separated by a space. */
  readonly #trafficByVip = new TrafficSum();
  #servedFamilies: readonly Family[] = [];
  readonly #servers: InstalledTables<readonly ServedAddress[]>;
  readonly #nodePorts: InstalledTables<readonly NodePort[]>;

  constructor(store: SocketStore) {
    this.#socket = new TableSocket(store);
    this.#servers = new InstalledTables(this.#socket, SERVER_TABLE);
    this.#nodePorts = new InstalledTables(this.#socket, NODE_PORT_TABLE);
  }

  get hasEarlierRules(): boolean {
    return this.#socket.hasEarlierTables;
  }

  /** Programs the rules and renews the VIPs' timeouts. Resolves with the reason if the kernel rejects that. Calls must not overlap. */
  async update(
    spread: SpreadRules,
    search: SearchRules,
    addresses: readonly SpreadAddressEntry[],
    delayed: readonly DelayedAddress[] = [],
  ): Promise<string | undefined> {
    const wanted = { spread: JSON.stringify(spread), search: JSON.stringify(search) };
    const isSpreadNew = wanted.spread !== this.#rulesFingerprint?.spread;
    const isSearchNew = wanted.search !== this.#rulesFingerprint?.search;
    this.#rulesFingerprint = undefined;
    // Read the counters before they vanish with the table. Only traffic during the replacement goes uncounted.
    if (isSpreadNew) await this.#readCounters();
    const spreadRequests = isSpreadNew
      ? concatRequests(
          SPREAD_TABLE.replace({ ...spread, addresses }),
          SERVED_TABLE.replace(spread.ports),
          DATAGRAM_TABLE.replace(spread),
        )
      : renewAddresses(addresses);
    const failure = await this.#socket.change(
      concatRequests(
        spreadRequests,
        renewDatagramTables(spread, addresses),
        isSearchNew ? SEARCH_TABLE.replace(search) : [],
        this.#hasResetDelays || delayed.length > 0 ? setResetDelays(search, delayed) : [],
      ),
    );
    if (failure !== undefined) return failure;
    this.#rulesFingerprint = wanted;
    this.#hasResetDelays = delayed.length > 0;
    if (isSpreadNew) this.#restartCounts(servedFamilies(spread.ports));
    this.#hasCreatedTable = true;
    return undefined;
  }

  /** Restarts the timeouts of these VIPs' nftables entries without changing the rules, even those of an earlier lbd process. */
  async renew(addresses: readonly SpreadAddressEntry[]): Promise<void> {
    // It is unknown which tables an earlier process has left, so each gets its own batch, which may fail.
    const batches = [
      renewAddresses(addresses),
      ...BOTH_FAMILIES.map((family) => renewDatagramTable(family, addresses)),
    ];
    for (const batch of batches) if (this.#socket.isOpen) await this.#socket.change(batch);
  }

  /** Programs the DNAT from `[[address]]` VIPs to the server that handles their connections. Resolves with the reason on failure. */
  updateServers(addresses: readonly ServedAddress[]): Promise<string | undefined> {
    return this.#servers.apply(addresses);
  }

  /** Programs the DNAT of this host's own connections, from an active-active VIP to a NodePort. Resolves with the reason on failure. */
  updateNodePorts(ports: readonly NodePort[]): Promise<string | undefined> {
    return this.#nodePorts.apply(ports);
  }

  /** Returns the traffic sent to each host since the last call, keyed by the host's nftables chain. Includes tables replaced meanwhile. */
  async takeTraffic(): Promise<{
    readonly byHost: ReadonlyMap<string, Traffic>;
    readonly byVip: readonly ConnectionCount[];
  }> {
    await this.#readCounters();
    const byVip = [...this.#trafficByVip.takeIncreases()].flatMap(([key, { connections }]) => {
      const [host = '', ip = ''] = key.split(' ');
      return connections === 0 ? [] : [{ ip: ip as Ip, host, connections }];
    });
    return { byHost: this.#trafficByHost.takeIncreases(), byVip };
  }

  async remove(): Promise<void> {
    if (!this.#socket.isOpen) return;
    await this.#readCounters();
    this.#resetState();
    await this.#socket.remove([
      ...SPREAD_TABLE.remove(),
      ...SERVED_TABLE.remove(),
      ...DATAGRAM_TABLE.remove(),
      ...SEARCH_TABLE.remove(),
      ...SERVER_TABLE.remove(),
      ...NODE_PORT_TABLE.remove(),
    ]);
  }

  /** Closes the netlink socket. The nftables tables that it owns stay in the kernel as long as systemd keeps a copy of it. */
  async close(): Promise<void> {
    this.#resetState();
    await this.#socket.close();
  }

  #resetState(): void {
    this.#rulesFingerprint = undefined;
    this.#hasCreatedTable = false;
    this.#servers.forget();
    this.#nodePorts.forget();
    this.#restartCounts([]);
  }

  #restartCounts(families: readonly Family[]): void {
    this.#trafficByHost.restart();
    this.#trafficByVip.restart();
    this.#servedFamilies = families;
  }

  async #readCounters(): Promise<void> {
    if (!this.#hasCreatedTable) return;
    const [table, localChain] = [SPREAD_TABLE.in('netdev'), chainTo(undefined)];
    // Ignore errors: a failure to read statistics must not block rule updates.
    const ignore = () => undefined;
    const countByVip = async (chain: string, from: TableRequests, set: FilledSet<Ip, never>) => {
      for (const { key, packets } of (await readElements(this.#socket, from, set).catch(ignore)) ?? [])
        this.#trafficByVip.record(`${chain} ${key}`, { connections: packets });
    };
    for (const counter of (await readCounters(this.#socket, table).catch(ignore)) ?? []) {
      const { chain, packets, bytes, isConditional } = counter;
      // A rule with a match counts new connections, and one without counts bytes.
      const added = this.#trafficByHost.record(chain, isConditional ? { connections: packets } : { bytes });
      if (added.connections > 0 && chain !== localChain)
        await countByVip(chain, table, countingSet(chain.includes('.') ? 'v4' : 'v6', chain));
    }
    for (const family of this.#servedFamilies)
      await countByVip(localChain, SERVED_TABLE.in(family), countingSet(family));
  }
}
