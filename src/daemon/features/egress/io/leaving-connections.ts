import { NetfilterSocket } from '../../../../iface/io/netfilter/netfilter-socket.ts';
import type { NetfilterRequest } from '../../../../iface/netfilter/netfilter-message.ts';
import type { Ip } from '../../../../lib/ip.ts';
import { BLOCK_PORTS } from '../../../../lib/port-ranges.ts';
import {
  deleteConnection,
  dumpFrom,
  dumpSeenAs,
  type LeavingConnection,
  leavingConnection,
} from '../leaving-connections.ts';

/** Limit of connections that are ended at a time. Overflow: the others go on with the address that they have. */
const ENDED_MAX = 65_536;

/**
 * Forgets the connections from these pods that servers see with another address than they should: they began before lbd knew the pod. TCP is
 * reset once, UDP goes on with the right address. Resolves with their number. `isRight`: those that leave with another address for good.
 */
export async function endMisaddressed(
  pods: ReadonlyMap<Ip, Ip>,
  isRight: (connection: LeavingConnection) => boolean,
): Promise<number> {
  return withSocket(async (ask) => {
    const found: LeavingConnection[] = [];
    for (const [pod, address] of pods)
      await ask(dumpFrom(pod), (connection) => {
        if (connection.pod !== pod || connection.address === address || isRight(connection)) return;
        if (found.length < ENDED_MAX) found.push(connection);
      });
    for (const connection of found) await ask(deleteConnection(connection), () => {});
    return found.length;
  });
}

/** Forgets the connections that leave with these addresses and a port of these blocks. Resolves with their number. */
export async function endLeaving(addresses: Iterable<Ip>, blocks: ReadonlySet<number>): Promise<number> {
  return withSocket(async (ask) => {
    const found: LeavingConnection[] = [];
    for (const address of addresses)
      await ask(dumpSeenAs(address), (connection) => {
        // Without SNAT, it is a connection of the host itself.
        if (connection.address !== address || connection.pod === address) return;
        if (blocks.has(blockOf(connection)) && found.length < ENDED_MAX) found.push(connection);
      });
    for (const connection of found) await ask(deleteConnection(connection), () => {});
    return found.length;
  });
}

function blockOf({ port }: LeavingConnection): number {
  return port - (port % BLOCK_PORTS);
}

/** The connections of some ports: all, and those from one address to one port of a server, of which there are most. */
type Counts = { readonly total: number; readonly most: number };

export type PortUse = Counts & {
  readonly address: string | undefined;
  readonly server: string | undefined;
  /** Those blocks of ports that have connections. */
  readonly blocks: ReadonlyMap<number, Counts>;
};

/**
 * How many connections leave with the ports of these blocks. Towards one port of one server, no two of them can have the same port. Undefined
 * when the kernel does not tell of all.
 */
export async function countLeaving(
  addresses: Iterable<Ip>,
  blocks: ReadonlySet<number>,
): Promise<PortUse | undefined> {
  return withSocket(async (ask) => {
    const servers = new Map<string, Map<number, number>>();
    for (const address of addresses) {
      const failure = await ask(dumpSeenAs(address), (connection) => {
        const { address: seen, protocol, server, serverPort } = connection;
        const block = blockOf(connection);
        if (seen !== address || !blocks.has(block)) return;
        const key = `${protocol} ${address} ${server} ${serverPort}`;
        const counts = servers.get(key) ?? new Map<number, number>();
        servers.set(key, counts.set(block, (counts.get(block) ?? 0) + 1));
      });
      if (failure !== undefined) return undefined;
    }
    return useOf(servers);
  });
}

/** `servers`: how many connections of each block each port of a server has. */
function useOf(servers: ReadonlyMap<string, ReadonlyMap<number, number>>): PortUse {
  const blocks = new Map<number, Counts>();
  let [total, most, fullest] = [0, 0, ''];
  for (const [server, counts] of servers) {
    const sum = Iterator.from(counts.values()).reduce((left, right) => left + right, 0);
    total += sum;
    if (sum > most) [most, fullest] = [sum, server];
    for (const [block, count] of counts) {
      const others = blocks.get(block) ?? { total: 0, most: 0 };
      blocks.set(block, { total: others.total + count, most: Math.max(others.most, count) });
    }
  }
  const [, address, server] = fullest.split(' ');
  return { total, most, address, server, blocks };
}

type Ask = (
  request: NetfilterRequest,
  take: (connection: LeavingConnection) => void,
) => ReturnType<NetfilterSocket['ask']>;

async function withSocket<Result>(work: (ask: Ask) => Promise<Result>): Promise<Result> {
  const socket = NetfilterSocket.open();
  try {
    return await work((request, take) =>
      socket.ask(request, (message) => {
        const connection = leavingConnection(message);
        if (connection !== undefined) take(connection);
      }),
    );
  } finally {
    await socket.close();
  }
}
