import { familyOf, type Ip } from '../../../lib/ip.ts';
import { PORTS_PER_BLOCK } from '../../../lib/port-ranges.ts';
import { DUMP_ALL_ENTRIES, deleteEntry, dumpEntriesBy } from '../../../nft/conntrack-codec.ts';
import { NetfilterSocket } from '../../../nft/io/netfilter-socket.ts';
import { decodeEgressFlow, type EgressFlow } from '../egress-flow.ts';

/** Maximum number of conntrack entries deleted at once per pod or VIP. Further connections keep their old source IP. */
const MAX_RESETS = 65_536;
/** The kernel walks its whole conntrack table for each filtered dump, and rule updates wait meanwhile. More IPs share one full dump. */
export const MAX_FILTERED_DUMPS = 32;

/**
 * Deletes the pods' conntrack entries that have the wrong source IP, because they began before the SNAT rule existed. TCP is reset,
 * and UDP continues with the right IP. `isExempt` selects connections to keep. Resolves with the number deleted.
 */
export async function resetWrongSourceFlows(
  pods: ReadonlyMap<Ip, Ip>,
  isExempt: (connection: EgressFlow) => boolean,
): Promise<number> {
  return deleteMatching('pod', pods.keys(), (each) => each.address !== pods.get(each.pod) && !isExempt(each));
}

/** Deletes the conntrack entries with SNAT to one of these VIPs and a source port in `blocks`. Resolves with their number. */
export async function resetVipFlows(addresses: Iterable<Ip>, blocks: ReadonlySet<number>): Promise<number> {
  // Skip entries whose original source is the VIP. They had no SNAT, so they are connections of the host itself.
  return deleteMatching(
    'address',
    addresses,
    (each) => each.pod !== each.address && blocks.has(blockOf(each)),
  );
}

function deleteMatching(
  field: FlowField,
  ips: Iterable<Ip>,
  shouldDelete: (connection: EgressFlow) => boolean,
): Promise<number> {
  return withSocket(async (socket) => {
    const matchesByIp = new Map<Ip, EgressFlow[]>();
    await readFlows(socket, field, new Set(ips), (connection) => {
      const ofIp = matchesByIp.get(connection[field]) ?? [];
      matchesByIp.set(connection[field], ofIp);
      if (ofIp.length < MAX_RESETS && shouldDelete(connection)) ofIp.push(connection);
    });
    const matches = [...matchesByIp.values()].flat();
    for (const { pod, key } of matches) await socket.query(deleteEntry(familyOf(pod), key), () => {});
    return matches.length;
  });
}

function blockOf({ port }: EgressFlow): number {
  return port - (port % PORTS_PER_BLOCK);
}

/** Port usage of one egress IP. Ports run out separately for each destination IP and port. */
export type VipPortUsage = {
  /** The highest number of connections to one destination IP and port. `server` is that IP. */
  readonly peak: number;
  readonly server: string;
  /** For each SNAT port range, the highest number of connections to a single destination. */
  readonly blocks: ReadonlyMap<number, number>;
};

export type PortUsage = {
  readonly total: number;
  /** The highest number of connections to one destination, over all egress IPs. */
  readonly peak: number;
  /** The number of connections in each SNAT port range. Ranges without connections are omitted. */
  readonly blocks: ReadonlyMap<number, { readonly total: number }>;
  readonly addresses: ReadonlyMap<Ip, VipPortUsage>;
};

/** Connection counts by destination (IP, port and protocol), then by block of source ports. */
type CountsByServer = ReadonlyMap<string, ReadonlyMap<number, number>>;

/** Counts the connections from these egress IPs with a source port in `blocks`, per destination. Undefined if a dump fails. */
export async function countEgressFlows(
  addresses: Iterable<Ip>,
  blocks: ReadonlySet<number>,
): Promise<PortUsage | undefined> {
  return withSocket(async (socket) => {
    const all = new Map<Ip, Map<string, Map<number, number>>>();
    const isComplete = await readFlows(socket, 'address', new Set(addresses), (connection) => {
      const { address, protocol, server, serverPort } = connection;
      const block = blockOf(connection);
      if (!blocks.has(block)) return;
      const key = `${server} ${serverPort} ${protocol}`;
      const servers = all.get(address) ?? new Map<string, Map<number, number>>();
      const counts = servers.get(key) ?? new Map<number, number>();
      all.set(address, servers.set(key, counts.set(block, (counts.get(block) ?? 0) + 1)));
    });
    return isComplete ? portUsageOf(all) : undefined;
  });
}

/** Computes totals and peaks from connection counts that are keyed by egress IP, destination and block of source ports. */
export function portUsageOf(servers: ReadonlyMap<Ip, CountsByServer>): PortUsage {
  const blocks = new Map<number, { readonly total: number }>();
  const addresses = new Map<Ip, VipPortUsage>();
  let total = 0;
  for (const [address, byServer] of servers) {
    const usage = { peak: 0, server: '', blocks: new Map<number, number>() };
    for (const [key, counts] of byServer) {
      const sum = Iterator.from(counts.values()).reduce((left, right) => left + right, 0);
      total += sum;
      if (sum > usage.peak) [usage.peak, usage.server] = [sum, key.split(' ', 1).join()];
      for (const [block, count] of counts) {
        blocks.set(block, { total: (blocks.get(block)?.total ?? 0) + count });
        usage.blocks.set(block, Math.max(usage.blocks.get(block) ?? 0, count));
      }
    }
    if (usage.peak > 0) addresses.set(address, usage);
  }
  const peak = addresses.values().reduce((highest, usage) => Math.max(highest, usage.peak), 0);
  return { total, peak, blocks, addresses };
}

type FlowField = 'pod' | 'address';

/** Lists the connections that have one of `ips` in `field`. Resolves with false if a dump fails. */
async function readFlows(
  socket: NetfilterSocket,
  field: FlowField,
  ips: ReadonlySet<Ip>,
  onConnection: (connection: EgressFlow) => void,
): Promise<boolean> {
  const filter = field === 'pod' ? 'original-source' : 'reply-destination';
  let isComplete = true;
  for (const ip of ips.size > MAX_FILTERED_DUMPS ? [undefined] : ips) {
    const failure = await socket.query(ip ? dumpEntriesBy(filter, ip) : DUMP_ALL_ENTRIES, (message) => {
      const flow = decodeEgressFlow(message);
      if (flow !== undefined && (ip ? flow[field] === ip : ips.has(flow[field]))) onConnection(flow);
    });
    isComplete &&= failure === undefined;
  }
  return isComplete;
}

async function withSocket<Result>(work: (socket: NetfilterSocket) => Promise<Result>): Promise<Result> {
  const socket = NetfilterSocket.open();
  return work(socket).finally(() => socket.close());
}
