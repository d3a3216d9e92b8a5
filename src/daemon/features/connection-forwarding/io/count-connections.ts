import { NetfilterSocket } from '../../../../iface/io/netfilter/netfilter-socket.ts';
import {
  DUMP_ALL_ENTRIES,
  decodeEntry,
  isTcpEstablished,
  tupleIp,
  tupleProtocol,
} from '../../../../iface/netfilter/conntrack-codec.ts';
import type { Ip } from '../../../../lib/ip.ts';
import { IPPROTO_UDP } from '../../../../sys/constants.ts';
import type { FlowCounts } from '../../../types.ts';

/**
 * Counts the established TCP connections and UDP flows to `vips` that this host serves. Reads conntrack in 32 KiB parts, so that the
 * event loop is not blocked. Undefined if the dump fails.
 */
export async function countConnections(vips: ReadonlySet<Ip>): Promise<FlowCounts | undefined> {
  const counts = { tcp: 0, udp: 0 };
  const socket = NetfilterSocket.open();
  try {
    const failure = await socket.query(DUMP_ALL_ENTRIES, (message) => {
      const entry = decodeEntry(message);
      if (entry === undefined) return;
      const isUdp = tupleProtocol(entry.original) === IPPROTO_UDP;
      if (!isUdp && !isTcpEstablished(entry)) return;
      const [vip, backend] = [tupleIp(entry.original, 'destination'), tupleIp(entry.reply, 'source')];
      // Count only flows with DNAT. If replies come from the VIP itself, this host is the client and another host serves the flow.
      if (vip && backend && backend !== vip && vips.has(vip)) counts[isUdp ? 'udp' : 'tcp'] += 1;
    });
    return failure === undefined ? { connections: counts.tcp, udpFlows: counts.udp } : undefined;
  } finally {
    await socket.close();
  }
}
