import { NetfilterSocket } from '../../../../iface/io/netfilter/netfilter-socket.ts';
import { TableSocket } from '../../../../iface/io/netfilter/table-socket.ts';
import { DUMP_ALL_ENTRIES, deleteEntry } from '../../../../iface/netfilter/conntrack-codec.ts';
import { familyOf, type Ip } from '../../../../lib/ip.ts';
import { IPPROTO_TCP } from '../../../../sys/constants.ts';
import { type Flow, flowOf } from '../flows.ts';
import { replaceTables } from '../redirect-table.ts';
import type { Redirect } from '../redirects.ts';
import { ClientPrompter } from './client-prompter.ts';

/** Maximum number of flows held in memory. If there are more, lbd dumps conntrack again. */
const FLOWS_MAX = 16_384;

/** Programs the redirect tables, and deletes conntrack entries. */
export class RedirectDriver {
  /** systemd does not keep this socket, so the rules vanish with the process. Otherwise a stale list of pods would get traffic. */
  readonly #socket = new TableSocket({ descriptor: undefined, keep: () => {}, drop: () => {} });

  /** Replaces all rules. If the kernel rejects them, removes the tables and resolves with the reason. Calls must not overlap. */
  async replace(redirects: readonly Redirect[]): Promise<string | undefined> {
    const failure = redirects.length === 0 ? undefined : await this.#socket.change(replaceTables(redirects));
    if (redirects.length === 0 || failure !== undefined) await this.#socket.remove(replaceTables([]));
    return failure;
  }

  /** Resolves with the number of deleted flows. Rejects when conntrack cannot be read. */
  async deleteFlows(isSwept: (flow: Flow) => boolean): Promise<number> {
    const socket = NetfilterSocket.open();
    try {
      for (let deleted = 0; ; ) {
        const found: Flow[] = [];
        const failure = await socket.ask(DUMP_ALL_ENTRIES, (message) => {
          const flow = flowOf(message);
          if (flow !== undefined && found.length < FLOWS_MAX && isSwept(flow)) found.push(flow);
        });
        if (failure !== undefined) throw new Error(`conntrack: ${failure}`);
        const before = deleted;
        for (const [vip, flows] of Map.groupBy(found, (flow) => flow.vip))
          deleted += await deleteOfVip(socket, vip, flows.values().filter(isSwept));
        if (found.length < FLOWS_MAX || deleted === before) return deleted;
      }
    } finally {
      await socket.close();
    }
  }
}

/** The next packet of each deleted flow reaches a live pod, which takes over a UDP flow and resets a TCP connection. */
async function deleteOfVip(socket: NetfilterSocket, vip: Ip, flows: Iterable<Flow>): Promise<number> {
  const prompter = new ClientPrompter(vip);
  let deleted = 0;
  try {
    for (const flow of flows) {
      if ((await socket.ask(deleteEntry(familyOf(vip), flow.key), () => {})) !== undefined) continue;
      deleted += 1;
      if (flow.protocol === IPPROTO_TCP && flow.isAnswered) prompter.prompt(flow);
    }
    return deleted;
  } finally {
    prompter.close();
  }
}
