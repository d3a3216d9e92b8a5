import type { Ip } from '../../../lib/ip.ts';
import { after } from '../../../lib/time.ts';
import {
  DUMP_ALL_ENTRIES,
  decodeEntry,
  isTcpEstablished,
  timeoutMsOf,
  tupleIp,
  tuplePort,
  tupleProtocol,
} from '../../../nft/conntrack-codec.ts';
import { NetfilterSocket } from '../../../nft/io/netfilter-socket.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { IPPROTO_UDP } from '../../../sys/constants.ts';
import type { TrackedConnection } from '../reset-connections.ts';

export type ServedFlows = {
  /** The first TCP connections, up to the limit. `connectionCount` includes the others. */
  readonly connections: readonly TrackedConnection[];
  readonly connectionCount: number;
  readonly udpFlowCount: number;
};

/** `maxEntries` ends the search after about that many conntrack entries. They are in hash order, so they are a random sample. */
type Limits = { readonly maxConnections: number; readonly maxEntries?: number };

/**
 * Finds the established TCP connections and the UDP flows to `vips` that entered the cluster on this host. Reads conntrack in 32 KiB
 * parts, so that the event loop is not blocked. Undefined if the dump fails. Rejects if a system call fails.
 */
export async function servedFlows(
  vips: ReadonlySet<Ip>,
  { maxConnections, maxEntries = Number.POSITIVE_INFINITY }: Limits,
): Promise<ServedFlows | undefined> {
  const counts = { entries: 0, tcp: 0, udp: 0 };
  const connections: TrackedConnection[] = [];
  const socket = NetfilterSocket.open();
  try {
    const failure = await socket.query(
      DUMP_ALL_ENTRIES,
      (message) => {
        counts.entries += 1;
        const entry = decodeEntry(message);
        if (entry === undefined) return;
        const isUdp = tupleProtocol(entry.original) === IPPROTO_UDP;
        if (!isUdp && !isTcpEstablished(entry)) return;
        const [vip, backend] = [tupleIp(entry.original, 'destination'), tupleIp(entry.reply, 'source')];
        // Count only flows with DNAT. If replies come from the VIP itself, this host is the client and another host serves the flow.
        if (!vip || !backend || backend === vip || !vips.has(vip)) return;
        counts[isUdp ? 'udp' : 'tcp'] += 1;
        if (isUdp || connections.length === maxConnections) return;
        const client = tupleIp(entry.original, 'source');
        const [clientPort, port] = [
          tuplePort(entry.original, 'source'),
          tuplePort(entry.original, 'destination'),
        ];
        const expiresAt = after(bootTimeMs(), timeoutMsOf(entry));
        if (client) connections.push({ vip, port, client, clientPort, expiresAt });
      },
      () => counts.entries >= maxEntries,
    );
    if (failure !== undefined) return undefined;
    return { connections, connectionCount: counts.tcp, udpFlowCount: counts.udp };
  } finally {
    await socket.close();
  }
}
