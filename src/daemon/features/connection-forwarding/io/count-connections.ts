import { NetfilterSocket } from '../../../../iface/io/netfilter/netfilter-socket.ts';
import type { Ip } from '../../../../lib/ip.ts';
import type { FlowCounts } from '../../../types.ts';
import { DUMP_CONNECTIONS, servedFlow } from '../conntrack-codec.ts';

/**
 * Counts the established TCP connections and the UDP flows to these addresses that this host serves; undefined when the kernel does not tell. It tells in
 * parts of 32 KiB, between which the event loop has its turn.
 */
export async function countConnections(addresses: ReadonlySet<Ip>): Promise<FlowCounts | undefined> {
  const counts = { tcp: 0, udp: 0 };
  const socket = NetfilterSocket.open();
  try {
    const failure = await socket.ask(DUMP_CONNECTIONS, (message) => {
      const flow = servedFlow(message);
      if (flow !== undefined && addresses.has(flow.ip)) counts[flow.protocol] += 1;
    });
    return failure === undefined ? { connections: counts.tcp, udpFlows: counts.udp } : undefined;
  } finally {
    await socket.close();
  }
}
