import { BOTH_FAMILIES, type Prefix } from '../../../lib/ip.ts';
import { PORTS_PER_BLOCK } from '../../../lib/port-ranges.ts';
import { prefixesBetween } from '../../../nft/intervals.ts';
import { InstalledTables } from '../../../nft/io/installed-tables.ts';
import { readElements } from '../../../nft/io/read-table.ts';
import { type SocketStore, TableSocket } from '../../../nft/io/table-socket.ts';
import {
  EGRESS_TABLE,
  type EgressRules,
  type EgressState,
  egressSets,
  type SnatPod,
} from '../egress-table.ts';

export type InheritedEgress = Pick<EgressRules, 'inside' | 'replyHops'> & {
  readonly pods: readonly SnatPod[];
};

/** Programs the egress nftables tables. Pod entries time out in case lbd hangs, so that no new pod inherits an old pod's egress IP. */
export class EgressDriver {
  readonly #socket: TableSocket;
  readonly #tables: InstalledTables<EgressState>;

  constructor(store: SocketStore) {
    this.#socket = new TableSocket(store);
    this.#tables = new InstalledTables(this.#socket, EGRESS_TABLE);
  }

  get hasEarlierRules(): boolean {
    return this.#socket.hasEarlierTables;
  }

  /** Reads the pods, cluster networks and next hops from the egress tables that an earlier lbd process left in the kernel. */
  async readInherited(): Promise<InheritedEgress> {
    const [pods, inside, replyHops]: [SnatPod[], Prefix[], EgressRules['replyHops'][number][]] = [[], [], []];
    for (const family of BOTH_FAMILIES) {
      const [table, sets] = [EGRESS_TABLE.in(family), egressSets(family)];
      for (const { key, value } of (await readElements(this.#socket, table, sets.pods)) ?? [])
        pods.push({ pod: key[1], address: value, ifIndex: key[0] });
      for (const { key, value } of (await readElements(this.#socket, table, sets.hosts)) ?? []) {
        const [ifIndex, highByte] = key;
        const block = highByte << 8;
        if (block % PORTS_PER_BLOCK === 0) replyHops.push({ block, ifIndex, host: value });
      }
      inside.push(...prefixesBetween((await readElements(this.#socket, table, sets.inside)) ?? []));
    }
    return { pods, inside, replyHops };
  }

  /** Programs `rules` and renews the entries of `pods`. Resolves with the reason if the kernel rejects that. Calls must not overlap. */
  update(rules: EgressRules, pods: readonly SnatPod[], timeoutMs: number): Promise<string | undefined> {
    return this.#tables.apply({ ...rules, pods, timeoutMs });
  }

  async remove(): Promise<undefined> {
    await this.#tables.remove();
  }

  /** Closes the netlink socket. The nftables tables that it owns stay in the kernel as long as systemd keeps a copy of it. */
  close(): Promise<void> {
    return this.#socket.close();
  }
}
