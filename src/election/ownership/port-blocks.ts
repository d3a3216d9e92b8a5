/**
 * Port blocks: ranges of SNAT source ports for egress, each named by its first port. A host claims a range like a VIP, so that all
 * hosts agree on its owner. The claim's address is the discard prefix 100::/64 (RFC 6666) plus the first port.
 */

import { assert } from '../../lib/assert.ts';
import { type Ip, ipFromNumber, ipToNumber, parseIp } from '../../lib/ip.ts';
import { NODE_PORTS, PORTS_PER_BLOCK } from '../../lib/port-ranges.ts';

const LAST_PORT = 65_535;
const DISCARD_PREFIX = parseIp('100::');
assert(DISCARD_PREFIX !== undefined, 'the prefix of RFC 6666');
const DISCARD_BASE = ipToNumber(DISCARD_PREFIX);

/** The first port of each SNAT port range. Skips ports below 1,024. Also skips NodePorts, which are open on every IP, VIPs included. */
export const PORT_BLOCKS: readonly number[] = Array.from(
  { length: (LAST_PORT + 1) / PORTS_PER_BLOCK },
  (_, index) => index * PORTS_PER_BLOCK,
).filter((block) => block > 0 && (block + PORTS_PER_BLOCK <= NODE_PORTS.first || block > NODE_PORTS.last));

const CLAIM_IP_BY_BLOCK: ReadonlyMap<number, Ip> = new Map(
  PORT_BLOCKS.map((block) => [block, ipFromNumber('v6', DISCARD_BASE + BigInt(block))]),
);
const CLAIM_IPS: ReadonlySet<Ip> = new Set(CLAIM_IP_BY_BLOCK.values());

/** The pseudo IPv6 address that stands for a block of egress source ports in the claim table. */
export function claimIpOf(block: number): Ip {
  const ip = CLAIM_IP_BY_BLOCK.get(block);
  assert(ip !== undefined, `no block begins with port ${block}`);
  return ip;
}

export function isPortBlock(ip: Ip): boolean {
  return CLAIM_IPS.has(ip);
}

/** How many of these claimed addresses stand for blocks of egress source ports, and not for VIPs. */
export function countBlocks(claimed: ReadonlySet<Ip>): number {
  return claimed.size === 0 ? 0 : CLAIM_IPS.intersection(claimed).size;
}
