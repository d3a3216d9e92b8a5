import type { ReadonlyLedger } from '../../../ipam/ledger.ts';
import { isHostPool, isInPool, locate, type Pools, type PoolVip } from '../../../ipam/pools.ts';
import { describeProtected } from '../../../ipam/protection.ts';
import type { PoolUsage, ProtectedAddress } from '../../../ipam/types.ts';
import {
  FAMILY_BITS,
  familyOf,
  type Ip,
  ipFromNumber,
  ipToNumber,
  prefixContains,
  prefixRange,
} from '../../../lib/ip.ts';
import type { ProtectedAddresses } from './protected-addresses.ts';

/** The most addresses per pool that the status lists as needed by the cluster. There may be thousands. */
const MAX_LISTED_PER_POOL = 64;

type BlockedIp = PoolUsage['blocked'][number];

/** A run of `count` pool addresses, starting at `position`, that the cluster depends on and that cannot be allocated. */
type PoolOverlap = { readonly entry: ProtectedAddress; readonly position: PoolVip; readonly count: number };

/** Finds the pool addresses that the cluster depends on, such as a router's. Caches the result while its inputs are unchanged. */
export class PoolOverlaps {
  #inputs: { readonly protectedAddresses: ProtectedAddresses; readonly pools: Pools } | undefined;
  #overlapsByPool: ReadonlyMap<string, readonly PoolOverlap[]> = new Map();

  /** Adds the addresses that the cluster depends on to each pool's list of blocked addresses in the status. */
  withProtectedAddresses<Usage extends Pick<PoolUsage, 'name' | 'blocked'>>(
    usage: readonly Usage[],
    protectedAddresses: ProtectedAddresses,
    ledger: ReadonlyLedger,
  ): readonly Usage[] {
    const { pools } = ledger;
    if (this.#inputs?.protectedAddresses !== protectedAddresses || this.#inputs.pools !== pools) {
      const overlaps = findOverlaps(protectedAddresses, pools);
      this.#overlapsByPool = Map.groupBy(overlaps, ({ position }) => position.range.pool.name);
      this.#inputs = { protectedAddresses, pools };
    }
    if (this.#overlapsByPool.size === 0) return usage;
    return usage.map((pool) => {
      const overlaps = this.#overlapsByPool.get(pool.name);
      if (overlaps === undefined) return pool;
      const ranges = overlaps.filter(({ count }) => count > 1);
      // A blocked range, such as a pod network, is listed as one entry, so drop the entries for single addresses in it.
      const alreadyBlocked = pool.blocked.filter(
        ({ ip }) => !ranges.some(({ entry }) => prefixContains(entry.prefix, ip)),
      );
      const ips = new Set(alreadyBlocked.map(({ ip }) => ip));
      const added = overlaps.flatMap((each) => toBlocked(each, ledger)).filter(({ ip }) => !ips.has(ip));
      return { ...pool, blocked: [...alreadyBlocked, ...added.slice(0, MAX_LISTED_PER_POOL)] };
    });
  }
}

function findOverlaps({ all }: ProtectedAddresses, pools: Pools): readonly PoolOverlap[] {
  const overlaps = new Map<Ip, PoolOverlap>();
  for (const entry of all) {
    const { network, length } = entry.prefix;
    if (length === FAMILY_BITS[familyOf(network)]) {
      const position = locate(pools, network);
      if (!isInPool(position) || isHostPool(position.range.pool) || position.isWithheld) continue;
      if (!overlaps.has(network)) overlaps.set(network, { entry, position, count: 1 });
      continue;
    }
    const { first, last } = prefixRange(entry.prefix);
    for (const range of pools.byFamily[familyOf(network)]) {
      const from = max(range.first, ipToNumber(first));
      const to = -max(-range.last, -ipToNumber(last));
      if (range.isExcluded || from > to) continue;
      const position = locate(pools, ipFromNumber(range.family, from));
      if (isInPool(position)) overlaps.set(position.ip, { entry, position, count: Number(to - from) + 1 });
    }
  }
  return [...overlaps.values()];
}

function max(left: bigint, right: bigint): bigint {
  return left > right ? left : right;
}

/** Converts an overlap to an entry in the pool's list of blocked addresses; none if Services already use all of its addresses. */
function toBlocked({ entry, position, count }: PoolOverlap, ledger: ReadonlyLedger): readonly BlockedIp[] {
  if (count === 1)
    return ledger.has(position) ? [] : [{ ip: position.ip, reason: describeProtected(position.ip, entry) }];
  const { range, offset } = position;
  const used = [...ledger.currentIn(range.pool)].filter(
    (each) => each.range === range && each.offset >= offset && each.offset < offset + count,
  );
  const offsets = new Set(used.map((each) => each.offset));
  let freeOffset = offset;
  while (offsets.has(freeOffset)) freeOffset += 1;
  if (offsets.size >= count) return [];
  const ip = ipFromNumber(range.family, range.first + BigInt(freeOffset));
  return [{ ip, reason: describeProtected(ip, entry), count: count - offsets.size }];
}
