import type { MarkedPath } from '../../../iface/reply-marks.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import { type SocketStore, TableSocket } from '../../../nft/io/table-socket.ts';
import { FREE_ADDRESS_TABLE } from './free-address-table.ts';
import { REPLY_MARK_TABLE } from './reply-mark-table.ts';

/**
 * Drops packets to unallocated IPs in an advertised prefix. If the kernel rejects the rules, the packets loop between host and router,
 * which does less harm than dropping them along with replies to clients.
 */
export function freeAddressTable(store: SocketStore, logger: Logger) {
  return new SimpleTable({
    socket: new TableSocket(store),
    definition: FREE_ADDRESS_TABLE,
    log: (error) => logger.warn({ error }, 'free-addresses.not-dropped'),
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
  const table: SimpleTable<readonly MarkedPath[], string> = new SimpleTable({
    socket: new TableSocket(store),
    definition: REPLY_MARK_TABLE,
    log: (reason) => {
      const error = `mark connections with nftables: ${reason}`;
      if (table.wanted?.every(({ automatic }) => automatic))
        logger.info({ error }, 'source-routing.unavailable');
      else logger.warn({ error }, 'source-routing.failed');
    },
    problems: (error) => [`mark connections, so replies from pods use the host's routes: ${error}`],
  });
  return table;
}
