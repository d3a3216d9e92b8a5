/**
 * Finds the sub-prefixes ("parts") of a pool's aggregate route that are safe to advertise. Routers send all traffic for an advertised
 * prefix to the hosts, which drop whatever is not for a VIP. So a prefix must not cover another machine: it must lie within pools and
 * contain no address that the cluster depends on. A pool's excluded addresses count as part of it: an operator who lists a whole
 * aggregate wants one route, and many routers reject longer prefixes.
 */

import type { PoolConfig } from '../../config/types.ts';
import type { ProtectedAddress } from '../../ipam/types.ts';
import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  type IpRange,
  ipFromNumber,
  ipToNumber,
  type Prefix,
  prefixesOverlap,
  prefixRange,
  specialRoleIn,
} from '../../lib/ip.ts';
import { findRange, mergeRanges, type NumberRange, toNumbers } from '../../lib/number-ranges.ts';

/** Advertise no sub-prefix of fewer than 64 addresses, because each loses its first and last address. Use host routes instead. */
const MIN_SUBPREFIX_HOST_BITS = 6;

export class AggregateParts {
  readonly #protectedAddresses: readonly ProtectedAddress[];
  /** The pool ranges minus the addresses that the cluster depends on, sorted and merged. No other machine uses these addresses. */
  readonly #safeRanges: Readonly<Record<Family, readonly NumberRange[]>>;
  readonly #unsafeReasonCache = new Map<string, string | undefined>();
  /** Whether the first or last address of each examined sub-prefix was in use as a VIP. A change invalidates cached routes. */
  readonly #wasBoundaryInUse = new Map<Ip, boolean>();
  #usedVips: ReadonlySet<Ip> = new Set();

  constructor(pools: readonly PoolConfig[] = [], protectedAddresses: readonly ProtectedAddress[] = []) {
    this.#protectedAddresses = protectedAddresses;
    const poolRanges = pools.flatMap(({ ranges }) => ranges);
    const excludedRanges = protectedAddresses.map(({ prefix }) => prefixRange(prefix));
    this.#safeRanges = {
      v4: subtract(poolRanges, excludedRanges, 'v4'),
      v6: subtract(poolRanges, excludedRanges, 'v6'),
    };
  }

  /** Sets the VIPs that Services use. Returns whether the results of `safePrefixOf()` may have changed. */
  update(usedVips: ReadonlySet<Ip>): boolean {
    this.#usedVips = usedVips;
    const isChanged = this.#wasBoundaryInUse.entries().some(([ip, wasUsed]) => usedVips.has(ip) !== wasUsed);
    if (isChanged) this.#wasBoundaryInUse.clear();
    return isChanged;
  }

  /** The prefix to advertise for `ip`: the whole aggregate if safe, else its largest safe sub-prefix; undefined if there is none. */
  safePrefixOf(ip: Ip, aggregate: Prefix): Prefix | undefined {
    const family = familyOf(ip);
    const value = ipToNumber(ip);
    const safeRange = findRange(this.#safeRanges[family], value);
    if (safeRange === undefined) return undefined;
    const aggregateRange = toNumbers(prefixRange(aggregate));
    const first = this.#isSafeBoundary(aggregateRange.first, safeRange, aggregate)
      ? aggregateRange.first
      : safeRange.first;
    const last = this.#isSafeBoundary(aggregateRange.last, safeRange, aggregate)
      ? aggregateRange.last
      : safeRange.last;
    if (first === aggregateRange.first && last === aggregateRange.last) return aggregate;
    for (let bits = FAMILY_BITS[family] - aggregate.length - 1; bits >= MIN_SUBPREFIX_HOST_BITS; bits--) {
      const start = (value >> BigInt(bits)) << BigInt(bits);
      const end = start + (1n << BigInt(bits)) - 1n;
      if (start < first || end > last) continue;
      const part = { network: ipFromNumber(family, start), length: FAMILY_BITS[family] - bits };
      if (!this.#breaksVip(part, part.network) && !this.#breaksVip(part, ipFromNumber(family, end)))
        return part;
    }
    return undefined;
  }

  /** Describes an address in the aggregate that the cluster depends on; undefined if there is none. */
  conflictOf(aggregate: Prefix): string | undefined {
    const key = formatPrefix(aggregate);
    if (this.#unsafeReasonCache.has(key)) return this.#unsafeReasonCache.get(key);
    const protectedAddress = this.#protectedAddresses.find(({ prefix }) =>
      prefixesOverlap(prefix, aggregate),
    );
    const reason = protectedAddress && overlapText(protectedAddress);
    this.#unsafeReasonCache.set(key, reason);
    return reason;
  }

  /** Whether the aggregate may extend to `end`. It may if `end` is in the pool, or is a network or broadcast address next to it. */
  #isSafeBoundary(end: bigint, safeRange: NumberRange, aggregate: Prefix): boolean {
    if (end >= safeRange.first && end <= safeRange.last) return true;
    if (end !== safeRange.first - 1n && end !== safeRange.last + 1n) return false;
    const ip = ipFromNumber(familyOf(aggregate.network), end);
    return (
      specialRoleIn(aggregate, ip) !== undefined &&
      !this.#protectedAddresses.some(({ prefix }) => prefix.network === ip)
    );
  }

  /** Whether advertising the sub-prefix would break a VIP in use, by making it the network or broadcast address. */
  #breaksVip(part: Prefix, end: Ip): boolean {
    if (specialRoleIn(part, end) === undefined) return false;
    const isUsed = this.#usedVips.has(end);
    this.#wasBoundaryInUse.set(end, isUsed);
    return isUsed;
  }
}

function subtract(
  ranges: readonly IpRange[],
  excludedRanges: readonly IpRange[],
  family: Family,
): readonly NumberRange[] {
  const holes = mergeRanges(excludedRanges, family);
  const result: NumberRange[] = [];
  let holeIndex = 0;
  for (const { first, last } of mergeRanges(ranges, family)) {
    let next = first;
    // Step back by one excluded range, because the previous one may extend into this pool range.
    for (holeIndex = Math.max(0, holeIndex - 1); holeIndex < holes.length; holeIndex++) {
      const hole = holes[holeIndex];
      if (hole === undefined || hole.first > last) break;
      if (hole.first > next) result.push({ first: next, last: hole.first - 1n });
      if (hole.last >= next) next = hole.last + 1n;
    }
    if (next <= last) result.push({ first: next, last });
  }
  return result;
}

function overlapText({ prefix, why }: ProtectedAddress): string {
  const isSingle = prefix.length === FAMILY_BITS[familyOf(prefix.network)];
  return isSingle ? `contains ${prefix.network}, ${why}` : `overlaps ${formatPrefix(prefix)}, ${why}`;
}
