import { BOTH_FAMILIES } from '../../lib/ip.ts';
import { ok, type Result } from '../../lib/result.ts';
import { encodeDumpNeighbours } from '../netlink/netlink-requests.ts';
import type { Neighbour } from '../types.ts';
import { readDump } from './netlink/netlink-responses.ts';
import { RequestSocket } from './netlink/request-socket.ts';

/** Reads the kernel's ARP and NDP neighbour tables, or returns the error. Sends no packets. */
export async function readNeighbours(): Promise<Result<readonly Neighbour[], string>> {
  const requests = new RequestSocket();
  try {
    const neighbours: Neighbour[] = [];
    for (const family of BOTH_FAMILIES) {
      const sequence = requests.takeSequences(1);
      const bytes = encodeDumpNeighbours(sequence, family);
      const dump = readDump('neighbours', await requests.exchange(bytes, sequence, sequence));
      if (!dump.ok) return dump;
      for (const message of dump.value) if (message.kind === 'neighbour') neighbours.push(message.neighbour);
    }
    return ok(neighbours);
  } finally {
    requests.close();
  }
}
