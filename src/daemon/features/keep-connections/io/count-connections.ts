import type { Ip } from '../../../../lib/ip.ts';
import { after } from '../../../../lib/time.ts';
import {
  DUMP_ALL_ENTRIES,
  decodeEntry,
  isTcpEstablished,
  timeoutMsOf,
  tupleIp,
  tuplePort,
  tupleProtocol,
} from '../../../../nft/conntrack-codec.ts';
import { NetfilterSocket } from '../../../../nft/io/netfilter-socket.ts';
import { bootTimeMs } from '../../../../sys/clock.ts';
import { IPPROTO_UDP } from '../../../../sys/constants.ts';
import type { FlowCounts } from '../../../types.ts';
import { MAX_WATCHED, type ResetConnections, type TrackedConnection } from '../reset-connections.ts';

/**
 * Counts the established TCP connections and UDP flows to `vips` that this host serves. Reads conntrack in 32 KiB parts, so that the
 * event loop is not blocked. Undefined if the dump fails. With `resets`, repeated counts leave out connections that another host has reset.
 */
export async function countConnections(
  vips: ReadonlySet<Ip>,
  resets?: ResetConnections,
): Promise<FlowCounts | undefined> {
  const counts = { tcp: 0, udp: 0 };
  const tracked: TrackedConnection[] = [];
  const socket = NetfilterSocket.open();
  try {
    const failure = await socket.query(DUMP_ALL_ENTRIES, (message) => {
      const entry = decodeEntry(message);
      if (entry === undefined) return;
      const isUdp = tupleProtocol(entry.original) === IPPROTO_UDP;
      if (!isUdp && !isTcpEstablished(entry)) return;
      const [vip, backend] = [tupleIp(entry.original, 'destination'), tupleIp(entry.reply, 'source')];
      // Count only flows with DNAT. If replies come from the VIP itself, this host is the client and another host serves the flow.
      if (!vip || !backend || backend === vip || !vips.has(vip)) return;
      counts[isUdp ? 'udp' : 'tcp'] += 1;
      if (isUdp || tracked.length === MAX_WATCHED) return;
      const client = tupleIp(entry.original, 'source');
      const [clientPort, port] = [
        tuplePort(entry.original, 'source'),
        tuplePort(entry.original, 'destination'),
      ];
      const expiresAt = after(bootTimeMs(), timeoutMsOf(entry));
      if (client) tracked.push({ vip, port, client, clientPort, expiresAt });
    });
    if (failure !== undefined) return undefined;
    const resetCount = (await resets?.count(tracked, bootTimeMs())) ?? 0;
    return { connections: counts.tcp - resetCount, udpFlows: counts.udp };
  } finally {
    await socket.close();
  }
}
