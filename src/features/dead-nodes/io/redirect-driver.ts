import { familyOf, type Ip } from '../../../lib/ip.ts';
import { DUMP_ALL_ENTRIES, DUMP_UNANSWERED_ENTRIES, deleteEntry } from '../../../nft/conntrack-codec.ts';
import { InstalledTables } from '../../../nft/io/installed-tables.ts';
import { NetfilterSocket } from '../../../nft/io/netfilter-socket.ts';
import { NO_STORE, TableSocket } from '../../../nft/io/table-socket.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import { decodeFlow, type Flow } from '../flows.ts';
import { REDIRECT_TABLE } from '../redirect-table.ts';
import type { Redirect } from '../types.ts';
import type { WakeClients } from './idle-clients.ts';

/** Maximum number of flows to collect for deletion from one conntrack dump. If there are more, lbd dumps conntrack again. */
const MAX_FLOWS_PER_DUMP = 16_384;

/** Programs the nftables tables that redirect connections away from dead pods, and deletes the conntrack entries of those pods. */
export class RedirectDriver {
  /** systemd must not keep the socket after lbd exits, or traffic would follow a stale list of pods. */
  readonly #tables = new InstalledTables(new TableSocket(NO_STORE), REDIRECT_TABLE);
  readonly #wakeClients: WakeClients;

  constructor(wakeClients: WakeClients) {
    this.#wakeClients = wakeClients;
  }

  /** Changes the rules in place. If the kernel rejects them, removes the tables and resolves with the reason. Calls must not overlap. */
  async apply(redirects: readonly Redirect[]): Promise<string | undefined> {
    const failure = redirects.length === 0 ? undefined : await this.#tables.apply(redirects);
    if (redirects.length === 0 || failure !== undefined) await this.#tables.remove();
    return failure;
  }

  /**
   * Deletes the matching conntrack entries, and resolves with their number. Rejects if conntrack cannot be read. `onlyUnanswered` spares
   * lbd the decoding of all others.
   */
  async deleteFlows(shouldDelete: (flow: Flow) => boolean, onlyUnanswered: boolean): Promise<number> {
    const dump = onlyUnanswered ? DUMP_UNANSWERED_ENTRIES : DUMP_ALL_ENTRIES;
    const socket = NetfilterSocket.open();
    try {
      for (let deleted = 0; ;) {
        const matches: Flow[] = [];
        const failure = await socket.query(dump, (message) => {
          const flow = decodeFlow(message);
          if (flow !== undefined && matches.length < MAX_FLOWS_PER_DUMP && shouldDelete(flow))
            matches.push(flow);
        });
        if (failure !== undefined) throw new Error(`conntrack: ${failure}`);
        const deletedBefore = deleted;
        for (const [vip, flows] of Map.groupBy(matches, (flow) => flow.vip))
          deleted += await this.#deleteVipFlows(socket, vip, flows.values().filter(shouldDelete));
        if (matches.length < MAX_FLOWS_PER_DUMP || deleted === deletedBefore) return deleted;
      }
    } finally {
      await socket.close();
    }
  }

  /** Deletes one VIP's flows from conntrack. The next packet then reaches a live pod, which continues a UDP flow and resets TCP. */
  async #deleteVipFlows(socket: NetfilterSocket, vip: Ip, flows: Iterable<Flow>): Promise<number> {
    const deleted: Flow[] = [];
    try {
      for (const flow of flows)
        if ((await socket.query(deleteEntry(familyOf(vip), flow.key), () => {})) === undefined)
          deleted.push(flow);
      return deleted.length;
    } finally {
      this.#wakeClients(
        vip,
        deleted.filter(({ protocol, hasReply }) => protocol === IPPROTO_TCP && hasReply),
      );
    }
  }
}
