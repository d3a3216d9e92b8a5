import { NetfilterSocket } from '../../../../iface/io/netfilter/netfilter-socket.ts';
import type { Ip } from '../../../../lib/ip.ts';
import { DUMP_CONNECTIONS, servedAddress } from '../conntrack-codec.ts';

/**
 * Counts the established TCP connections to these addresses that this host serves; undefined when the kernel does not tell. It tells in
 * parts of 32 KiB, between which the event loop has its turn.
 */
export async function countConnections(addresses: ReadonlySet<Ip>): Promise<number | undefined> {
  let count = 0;
  const socket = NetfilterSocket.open();
  try {
    const failure = await socket.ask(DUMP_CONNECTIONS, (message) => {
      const ip = servedAddress(message);
      if (ip !== undefined && addresses.has(ip)) count += 1;
    });
    return failure === undefined ? count : undefined;
  } finally {
    await socket.close();
  }
}
