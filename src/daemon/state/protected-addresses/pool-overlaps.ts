import { describeNeed } from '../../../ipam/free-addresses.ts';
import type { ReadonlyLedger } from '../../../ipam/ledger.ts';
import { isInPool, isOfHost, locate, type PoolPlace, type Pools } from '../../../ipam/pools.ts';
import type { NeededAddress, PoolUsage } from '../../../ipam/types.ts';
import {
  FAMILY_BITS,
  familyOf,
  type Ip,
  ipFromNumber,
  ipToNumber,
  prefixContains,
  prefixRange,
} from '../../../lib/ip.ts';
import type { NeededAddresses } from './protected-addresses.ts';

/** The status lists at most this many protected addresses for each pool; there may be thousands. */
const NAMED_MAX = 64;

type Blocked = PoolUsage['blocked'][number];

/** A protected address in a pool, or the intersection of a protected range with one range of a pool. */
type Covered = { readonly need: NeededAddress; readonly place: PoolPlace; readonly count: number };

/** Finds the protected addresses inside pools. The result is cached while the list and the pools are unchanged. */
export class NeedsInPools {
  #made: { readonly needs: NeededAddresses; readonly pools: Pools } | undefined;
  #covered: ReadonlyMap<string, readonly Covered[]> = new Map();

  /** Adds each free protected address to its pool's blocked addresses, even if the allocator has not tried it. */
  named<Usage extends Pick<PoolUsage, 'name' | 'blocked'>>(
    usage: readonly Usage[],
    needs: NeededAddresses,
    ledger: ReadonlyLedger,
  ): readonly Usage[] {
    const { pools } = ledger;
    if (this.#made?.needs !== needs || this.#made.pools !== pools) {
      this.#covered = Map.groupBy(coveredBy(needs, pools), ({ place }) => place.range.pool.name);
      this.#made = { needs, pools };
    }
    if (this.#covered.size === 0) return usage;
    return usage.map((pool) => {
      const covered = this.#covered.get(pool.name);
      if (covered === undefined) return pool;
      const ranges = covered.filter(({ count }) => count > 1);
      // Drop blocked addresses that the allocator found inside a protected range: one entry stands for the whole range.
      const known = pool.blocked.filter(
        ({ ip }) => !ranges.some(({ need }) => prefixContains(need.prefix, ip)),
      );
      const ips = new Set(known.map(({ ip }) => ip));
      const added = covered.flatMap((each) => describe(each, ledger)).filter(({ ip }) => !ips.has(ip));
      return { ...pool, blocked: [...known, ...added.slice(0, NAMED_MAX)] };
    });
  }
}

function coveredBy({ all }: NeededAddresses, pools: Pools): readonly Covered[] {
  const found = new Map<Ip, Covered>();
  for (const need of all) {
    const { network, length } = need.prefix;
    if (length === FAMILY_BITS[familyOf(network)]) {
      const place = locate(pools, network);
      if (isInPool(place) && !isOfHost(place.range.pool) && !place.isWithheld && !found.has(network))
        found.set(network, { need, place, count: 1 });
      continue;
    }
    const { first, last } = prefixRange(need.prefix);
    for (const range of pools.byFamily[familyOf(network)]) {
      const from = max(range.first, ipToNumber(first));
      const to = -max(-range.last, -ipToNumber(last));
      if (range.isExcluded || from > to) continue;
      const place = locate(pools, ipFromNumber(range.family, from));
      if (isInPool(place)) found.set(place.ip, { need, place, count: Number(to - from) + 1 });
    }
  }
  return [...found.values()];
}

function max(left: bigint, right: bigint): bigint {
  return left > right ? left : right;
}

/** The blocked entry for an overlap; empty if Services already use all of its addresses. */
function describe({ need, place, count }: Covered, ledger: ReadonlyLedger): readonly Blocked[] {
  if (count === 1) return ledger.has(place) ? [] : [{ ip: place.ip, reason: describeNeed(place.ip, need) }];
  const { range, offset } = place;
  const used = [...ledger.currentIn(range.pool)].filter(
    (each) => each.range === range && each.offset >= offset && each.offset < offset + count,
  );
  const offsets = new Set(used.map((each) => each.offset));
  let free = offset;
  while (offsets.has(free)) free += 1;
  if (offsets.size >= count) return [];
  const ip = ipFromNumber(range.family, range.first + BigInt(free));
  return [{ ip, reason: describeNeed(ip, need), count: count - offsets.size }];
}
