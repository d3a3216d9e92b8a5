import { assert } from '../../lib/assert.ts';
import { type Ip, ipFromNumber, ipToNumber, parseIp } from '../../lib/ip.ts';
import { NODE_PORTS, PORTS_PER_BLOCK } from '../../lib/port-ranges.ts';

/**
 * Blocks of ports, each named by its first one. A host claims a block as it claims an address, so that all hosts agree who has it. Among the
 * claims, a block is an address that no packet has (100::/64, RFC 6666) with the first port at its end. Older versions of lbd pass such
 * claims on like all others.
 */

const LAST_PORT = 65_535;
const DISCARDED = parseIp('100::');
assert(DISCARDED !== undefined, 'the prefix of RFC 6666');
const FIRST_CLAIM = ipToNumber(DISCARDED);

/**
 * The blocks that hosts can have, in ascending order. Ports below 1,024 belong to servers. Clients use NodePorts at each address of a node,
 * also at those of Services.
 */
export const PORT_BLOCKS: readonly number[] = Array.from(
  { length: (LAST_PORT + 1) / PORTS_PER_BLOCK },
  (_, index) => index * PORTS_PER_BLOCK,
).filter((block) => block > 0 && (block + PORTS_PER_BLOCK <= NODE_PORTS.first || block > NODE_PORTS.last));

const CLAIMS: ReadonlyMap<number, Ip> = new Map(
  PORT_BLOCKS.map((block) => [block, ipFromNumber('v6', FIRST_CLAIM + BigInt(block))]),
);
const NAMES: ReadonlySet<Ip> = new Set(CLAIMS.values());

/** By what the claims know the block. */
export function claimedAs(block: number): Ip {
  const ip = CLAIMS.get(block);
  assert(ip !== undefined, `no block begins with port ${block}`);
  return ip;
}

export function isPortBlock(ip: Ip): boolean {
  return NAMES.has(ip);
}

/** How many of the addresses that somebody has claimed are none. */
export function countBlocks(claimed: ReadonlySet<Ip>): number {
  return claimed.size === 0 ? 0 : NAMES.intersection(claimed).size;
}
