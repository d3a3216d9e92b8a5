/** Converts the address ranges of imported pools to a form that lbd accepts. */

import {
  BOTH_FAMILIES,
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  formatRange,
  type Ip,
  type IpRange,
  ipFromNumber,
  ipToNumber,
  overlapFinder,
  parseIp,
  parseRange,
  prefixOf,
  prefixRange,
  unusableReason,
} from '../../lib/ip.ts';
import type { NumberRange } from '../../lib/number-ranges.ts';
import type { Aggregate, PoolTable } from './types.ts';
import type { FieldReader, ImportWarnings } from './warnings.ts';

/** Clears the host bits of a CIDR such as 192.0.2.10/24, as other projects do. */
function withoutHostBits(text: string): string {
  const prefix = parseCidr(text);
  return prefix === undefined ? text : formatPrefix(prefixOf(prefix.ip, prefix.length));
}

function parseCidr(text: string): { readonly ip: Ip; readonly length: number } | undefined {
  const [, address = '', digits = ''] = /^([^/]+)\/(\d{1,3})$/.exec(text) ?? [];
  const [ip, length] = [parseIp(address), Number(digits)];
  return ip !== undefined && length <= FAMILY_BITS[familyOf(ip)] ? { ip, length } : undefined;
}

/** Makes a pool's address ranges disjoint, by removing from each the addresses that an earlier one already has. */
export function disjointRanges(entries: readonly string[]): readonly string[] {
  const seenAddresses = new AddressSet();
  return entries.flatMap((entry) => seenAddresses.add(entry));
}

/** Returns the CIDRs, ranges and IPs among `texts` that can be VIPs. Reports the others as problems of the source field `key`. */
export function validRangesOf(fields: FieldReader, key: string, texts: readonly string[]): readonly string[] {
  return texts.flatMap((text) => {
    const entry = withoutHostBits(text);
    const range = parseRange(entry);
    if (!range.ok) {
      if (text === '') fields.warn(key, 'expected addresses, got none');
      else fields.error(key, `${text}: ${range.error}`);
      return [];
    }
    const reason = unusableReason(range.value.first);
    if (reason !== undefined && reason === unusableReason(range.value.last)) {
      fields.warn(key, `${text}: expected an address that can be a VIP; ${reason}`);
      return [];
    }
    const cidr = parseCidr(text);
    if (cidr !== undefined && cidr.ip !== range.value.first) fields.markHostBits(key, cidr);
    return [entry];
  });
}

/** Returns the first and last IP of a CIDR (its network and broadcast address). Empty for a range, a single IP or a /31. */
export function networkAndBroadcastOf(entry: string): readonly string[] {
  const [address = '', length] = entry.split('/');
  const ip = parseIp(address);
  if (ip === undefined || length === undefined || Number(length) >= FAMILY_BITS[familyOf(ip)] - 1) return [];
  const { first, last } = prefixRange(prefixOf(ip, Number(length)));
  return [first, last];
}

export function familiesOf(addresses: readonly string[]): readonly Family[] {
  return [...new Set(addresses.map((entry) => (entry.includes(':') ? 'v6' : 'v4')))];
}

/** Returns a test for whether a range overlaps any of a pool's CIDRs, ranges and IPs. */
export function overlapsAny(addresses: readonly string[]): (range: IpRange) => boolean {
  const ranges = addresses.map((entry) => parseRange(entry));
  return overlapFinder(ranges.flatMap((range) => (range.ok ? [range.value] : [])));
}

/** The shortest and longest prefix length that lbd accepts for an aggregate. A full-length prefix means host routes. */
export const AGGREGATE_LENGTH_LIMITS: Readonly<Record<Family, readonly [number, number]>> = {
  v4: [8, 31],
  v6: [16, 127],
};

/** Builds a pool's `aggregate` table from the prefix lengths that are valid and apply to the pool's IP families. */
export function aggregateOf(addresses: readonly string[], lengths: Aggregate): Aggregate | undefined {
  const families = familiesOf(addresses);
  const [v4, v6] = BOTH_FAMILIES.map((family) => {
    const [min, max] = AGGREGATE_LENGTH_LIMITS[family];
    const length = lengths[family];
    return families.includes(family) && length !== undefined && length >= min && length <= max
      ? length
      : undefined;
  });
  return v4 === undefined && v6 === undefined ? undefined : { v4, v6 };
}

/** Removes address overlaps and duplicate names between pools. Pools for named namespaces take precedence, then those with selectors. */
export function removePoolOverlaps(
  pools: readonly PoolTable[],
  warnings: ImportWarnings,
): readonly PoolTable[] {
  const usedAddresses = new AddressSet();
  const names = new Set<string>();
  const trimmedPools = new Map<PoolTable, PoolTable>();
  for (const pool of pools.toSorted((left, right) => precedenceOf(left) - precedenceOf(right))) {
    if (names.has(pool.name)) {
      warnings.error(pool.origin, '', `another pool is also named "${pool.name}"`);
      continue;
    }
    const ownRanges = disjointRanges(pool.addresses);
    const addresses = ownRanges.flatMap((entry) => usedAddresses.add(entry));
    if (addresses.join() !== ownRanges.join()) {
      const outcome = addresses.length === 0 ? 'and none remain' : 'which keeps them';
      warnings.add(pool.origin, '', `some of its addresses are in another pool, ${outcome}`);
    }
    if (addresses.length === 0) continue;
    names.add(pool.name);
    trimmedPools.set(pool, { ...pool, addresses });
  }
  return pools.flatMap((pool) => trimmedPools.get(pool) ?? []);
}

function precedenceOf(pool: PoolTable): number {
  if (pool.namespaces !== undefined) return 0;
  return (pool.namespace_selector ?? pool.service_selector) === undefined ? 2 : 1;
}

class AddressSet {
  /** Sorted, disjoint ranges for each IP family. */
  readonly #rangesByFamily: Readonly<Record<Family, NumberRange[]>> = { v4: [], v6: [] };

  /** Adds a CIDR, range or IP to the set. Returns the address ranges that were not in the set before. */
  add(entry: string): readonly string[] {
    const parsed = parseRange(entry);
    if (!parsed.ok) return [];
    const family = familyOf(parsed.value.first);
    const [first, last] = [ipToNumber(parsed.value.first), ipToNumber(parsed.value.last)];
    const ranges = this.#rangesByFamily[family];
    const from = firstIndex(ranges, (range) => range.last >= first);
    const to = firstIndex(ranges, (range) => range.first > last);
    const overlapping = ranges.slice(from, to);
    const [lowest = first, highest = last] = [overlapping[0]?.first, overlapping.at(-1)?.last];
    const merged = { first: lowest < first ? lowest : first, last: highest > last ? highest : last };
    ranges.splice(from, to - from, merged);
    if (overlapping.length === 0) return [entry];
    return gapsBetween(first, last, overlapping).map((gap) => formatRange(toRange(family, gap)));
  }
}

/** Binary search for the first range that satisfies a monotonic predicate. */
function firstIndex(ranges: readonly NumberRange[], predicate: (range: NumberRange) => boolean): number {
  let [low, high] = [0, ranges.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    const range = ranges[middle];
    if (range !== undefined && predicate(range)) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** Returns the parts of `first` to `last` that the sorted `ranges` do not cover. */
function gapsBetween(first: bigint, last: bigint, ranges: readonly NumberRange[]): readonly NumberRange[] {
  const starts = [first, ...ranges.map((range) => range.last + 1n)];
  const ends = [...ranges.map((range) => range.first - 1n), last];
  return starts.flatMap((start, index) => {
    const end = ends[index] ?? last;
    return start <= end ? [{ first: start, last: end }] : [];
  });
}

function toRange(family: Family, { first, last }: NumberRange): IpRange {
  return { first: ipFromNumber(family, first), last: ipFromNumber(family, last) };
}
