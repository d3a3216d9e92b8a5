import { NetfilterSocket } from '../../../../iface/io/netfilter/netfilter-socket.ts';
import { deleteEntry, dumpEntriesBy } from '../../../../iface/netfilter/conntrack-codec.ts';
import type { NetfilterRequest } from '../../../../iface/netfilter/netfilter-message.ts';
import { familyOf, type Ip } from '../../../../lib/ip.ts';
import { BLOCK_PORTS } from '../../../../lib/port-ranges.ts';
import { type LeavingConnection, leavingConnection } from '../leaving-connections.ts';

/** Limit of connections of one pod or address that are ended at a time. Overflow: the others go on with the address that they have. */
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
    let count = 0;
    for (const [pod, address] of pods)
      count += await end(
        ask,
        dumpEntriesBy('original-source', pod),
        (each) => each.pod === pod && each.address !== address && !isRight(each),
      );
    return count;
  });
}

/** Forgets the connections that leave with these addresses and a port of these blocks. Resolves with their number. */
export async function endLeaving(addresses: Iterable<Ip>, blocks: ReadonlySet<number>): Promise<number> {
  return withSocket(async (ask) => {
    let count = 0;
    // Without SNAT, it is a connection of the host itself.
    for (const address of addresses)
      count += await end(
        ask,
        dumpEntriesBy('reply-destination', address),
        (each) => each.address === address && each.pod !== address && blocks.has(blockOf(each)),
      );
    return count;
  });
}

async function end(
  ask: Ask,
  dump: NetfilterRequest,
  isOver: (connection: LeavingConnection) => boolean,
): Promise<number> {
  const found: LeavingConnection[] = [];
  await ask(dump, (connection) => {
    if (found.length < ENDED_MAX && isOver(connection)) found.push(connection);
  });
  for (const { pod, key } of found) await ask(deleteEntry(familyOf(pod), key), () => {});
  return found.length;
}

function blockOf({ port }: LeavingConnection): number {
  return port - (port % BLOCK_PORTS);
}

/** Ports run out for each address, server and port of that server by themselves. */
export type AddressUse = {
  /** The most connections to one port of one server, and that server. */
  readonly most: number;
  readonly server: string;
  /** The same number for each block. */
  readonly blocks: ReadonlyMap<number, number>;
};

export type PortUse = {
  readonly total: number;
  /** The highest of all addresses. */
  readonly most: number;
  /** Those blocks of ports and those addresses that have connections. */
  readonly blocks: ReadonlyMap<number, { readonly total: number }>;
  readonly addresses: ReadonlyMap<Ip, AddressUse>;
};

/** By server, its port and protocol: the connections of each block. */
type Servers = ReadonlyMap<string, ReadonlyMap<number, number>>;

/**
 * How many connections leave with the ports of these blocks. Towards one port of one server, no two of them can have the same port. Undefined
 * when the kernel does not tell of all.
 */
export async function countLeaving(
  addresses: Iterable<Ip>,
  blocks: ReadonlySet<number>,
): Promise<PortUse | undefined> {
  return withSocket(async (ask) => {
    const all = new Map<Ip, Servers>();
    for (const address of addresses) {
      const servers = new Map<string, Map<number, number>>();
      all.set(address, servers);
      const failure = await ask(dumpEntriesBy('reply-destination', address), (connection) => {
        const { address: seen, protocol, server, serverPort } = connection;
        const block = blockOf(connection);
        if (seen !== address || !blocks.has(block)) return;
        const key = `${server} ${serverPort} ${protocol}`;
        const counts = servers.get(key) ?? new Map<number, number>();
        servers.set(key, counts.set(block, (counts.get(block) ?? 0) + 1));
      });
      if (failure !== undefined) return undefined;
    }
    return portUseOf(all);
  });
}

/** `servers`: how many connections of each block each port of a server has, for each address. */
export function portUseOf(servers: ReadonlyMap<Ip, Servers>): PortUse {
  const blocks = new Map<number, { readonly total: number }>();
  const addresses = new Map<Ip, AddressUse>();
  let total = 0;
  for (const [address, own] of servers) {
    const use = { most: 0, server: '', blocks: new Map<number, number>() };
    for (const [key, counts] of own) {
      const sum = Iterator.from(counts.values()).reduce((left, right) => left + right, 0);
      total += sum;
      if (sum > use.most) [use.most, use.server] = [sum, key.split(' ', 1).join()];
      for (const [block, count] of counts) {
        blocks.set(block, { total: (blocks.get(block)?.total ?? 0) + count });
        use.blocks.set(block, Math.max(use.blocks.get(block) ?? 0, count));
      }
    }
    if (use.most > 0) addresses.set(address, use);
  }
  const most = addresses.values().reduce((highest, use) => Math.max(highest, use.most), 0);
  return { total, most, blocks, addresses };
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
