import type { MarkedPath } from '../../../iface/reply-marks.ts';
import type { PathTraffic, TrafficByPath } from '../../../iface/silent-routers.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { readElements } from '../../../nft/io/read-table.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import { type SocketStore, TableSocket } from '../../../nft/io/table-socket.ts';
import type { NftSet } from '../../../nft/sets.ts';
import { FREE_ADDRESS_TABLE } from './free-address-table.ts';
import { REPLY_MARK_TABLE, trafficSets } from './reply-mark-table.ts';

/**
 * Drops packets to unallocated IPs in an advertised prefix. If the kernel rejects the rules, the packets loop between host and router,
 * which does less harm than dropping them along with replies to clients.
 */
export function freeAddressTable(store: SocketStore, logger: Logger) {
  return new SimpleTable({
    socket: new TableSocket(store),
    definition: FREE_ADDRESS_TABLE,
    onRejected: () => logger.problemsChanged(),
    problems: (error) => [
      `drop packets for free addresses of aggregates, so they go back to the router: ${error}`,
    ],
  });
}

/**
 * Marks the connections of return paths. If the kernel rejects the rules, the routing rules by source address still work. That is no
 * cause for a warning if all paths are automatic.
 */
export function replyMarkTable(store: SocketStore, logger: Logger) {
  const socket = new TableSocket(store);
  const table: SimpleTable<readonly MarkedPath[], string> = new SimpleTable({
    socket,
    definition: REPLY_MARK_TABLE,
    onRejected: (reason) => {
      const error = `mark connections with nftables: ${reason}`;
      if (table.wanted?.every(({ automatic }) => automatic))
        logger.info({ error }, 'source-routing.unavailable');
      else logger.problemsChanged();
    },
    problems: (error) => [`mark connections, so replies from pods use the host's routes: ${error}`],
  });
  const readTraffic = async (): Promise<TrafficByPath> => {
    const paths = table.wanted?.filter(({ automatic }) => automatic) ?? [];
    const traffic = new Map<number, PathTraffic>();
    await table.enqueue(async () => {
      for (const path of paths) {
        const count = async (set: NftSet<number>) => {
          const elements = (await readElements(socket, REPLY_MARK_TABLE.in(path.family), set)) ?? [];
          return elements.reduce((sum, { packets }) => sum + packets, 0);
        };
        const { replies, fromRouter } = trafficSets(path);
        traffic.set(path.table, { replies: await count(replies), fromRouter: await count(fromRouter) });
      }
    });
    return traffic;
  };
  return { table, readTraffic };
}
