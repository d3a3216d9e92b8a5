import type { PoolConfig, PoolRules } from '../config/types.ts';
import { assert } from '../lib/assert.ts';
import { withPrefix } from '../lib/host-part.ts';
import {
  BOTH_FAMILIES,
  compareIps,
  type Family,
  familyOf,
  type Ip,
  type IpRange,
  ipFromNumber,
  ipToNumber,
  type Prefix,
  rangeContains,
  unusableReason,
} from '../lib/ip.ts';
import { findRange } from '../lib/number-ranges.ts';
import { subnetAddressesOf } from '../lib/subnet-addresses.ts';
import { type PoolRestriction, poolRestrictionOf } from './pool-access.ts';

/** The configured pools, compiled for allocation: ranges are sorted and sizes counted, but addresses are not enumerated. */
export type Pools = {
  /** All pools, in configuration order. */
  readonly list: readonly Pool[];
  readonly byName: ReadonlyMap<string, Pool>;
  /** The pools for Services that request none: first those restricted to some namespaces or Services, then the unrestricted ones. */
  readonly autoAssigned: readonly Pool[];
  /** The pools with `confine = true`. Their namespaces cannot use unrestricted pools. */
  readonly confiningPools: readonly Pool[];
  /** The addresses in `reserve`, by Service key, in configuration order. */
  readonly reserved: ReadonlyMap<string, readonly PoolVip[]>;
  /** The ranges of all pools, IPv4 first, ascending. `Range.index` refers to this list. */
  readonly ranges: readonly Range[];
  readonly byFamily: Readonly<Record<Family, readonly Range[]>>;
};

export type Pool = {
  readonly index: number;
  readonly name: string;
  readonly autoAssign: boolean;
  /** The pool's `addresses` as configured, for messages. */
  readonly addresses: readonly string[];
  /** The assignable ranges in ascending order, without those in `exclude`. */
  readonly ranges: Readonly<Record<Family, RangeGroup>>;
  /** The assignable ranges, grouped by entry of `addresses`, in configuration order. */
  readonly entries: Readonly<Record<Family, readonly RangeGroup[]>>;
  /** The number of addresses in the pool per family, including excluded and reserved ones, but not those that its subnets need. */
  readonly sizes: Readonly<Record<Family, bigint>>;
  /** The addresses that the pool's `reserve` setting holds for specific Services, ascending. */
  readonly reserved: readonly PoolVip[];
  /** The keys of the Services for which each address is reserved. */
  readonly reservedFor: ReadonlyMap<Ip, readonly string[]>;
  /** How many addresses are excluded, reserved, or skipped by `avoid_buggy_ips`. */
  readonly withheld: Readonly<Record<Family, bigint>>;
  readonly rules: PoolRules | undefined;
  /** The network's IPv6 prefix, for pool ranges that are written without one (`::1:0/112`). Undefined if unused or not known yet. */
  readonly network: Prefix | undefined;
  /** Which Services may use the pool. Undefined: all. */
  readonly restriction: PoolRestriction | undefined;
};

/** The address ranges that supply one VIP. They cover a whole pool in one IP family, or one entry of the pool's `addresses`. */
export type RangeGroup = readonly Range[];

/** Consecutive addresses within one entry of a pool. Either all of them are excluded, or none. */
export type Range = {
  readonly index: number;
  readonly pool: Pool;
  /** Which entry of the pool's `addresses` the range comes from, as an index. */
  readonly entry: number;
  readonly isExcluded: boolean;
  /** Set for the single address that is the gateway, network or broadcast address of one of the pool's subnets. It is excluded. */
  readonly role: string | undefined;
  readonly family: Family;
  readonly first: bigint;
  readonly last: bigint;
  /** The size of the range, capped at 2^53 - 1 so that every offset is an exact number. */
  readonly count: number;
  readonly addressCache: Map<number, PoolAddress>;
};

/**
 * An address with its position in the pools. It has no nested objects of its own, because an allocation run reads 10,000 of them.
 * `range` is undefined outside all pools. `offset` counts from the start of the range, and is capped at the range's `count`.
 */
export type LocatedVip = {
  readonly ip: Ip;
  readonly range: Range | undefined;
  readonly offset: number;
  /** The address is excluded, reserved, or skipped by `avoid_buggy_ips`. */
  readonly isWithheld: boolean;
};

export type PoolVip = LocatedVip & { readonly range: Range };

/** An address in a pool. `unusable` is set to the reason if it can never be a VIP, such as a multicast address. */
export type PoolAddress = PoolVip & { readonly unusable: string | undefined };

/** The most addresses cached per pool range. It is large because each run steps over every address that external IPAM has taken. */
const MAX_CACHED_ADDRESSES = 16_384;

const compiledPools = new WeakMap<readonly PoolConfig[], Pools>();

/** Compiles the pools' configuration for allocation. Cached per array, so that each configuration is compiled once. */
export function compilePools(config: readonly PoolConfig[]): Pools {
  const cached = compiledPools.get(config);
  if (cached !== undefined) return cached;
  const list = config.map(poolWithoutRanges);
  const hostPoolRanges = config.flatMap((pool) => (pool.rules?.isOfHost ? pool.ranges : []));
  const ranges = config.flatMap((pool, index) => draftRanges(pool, list[index], hostPoolRanges));
  ranges.sort(compareDrafts);
  const sorted = ranges.map((draft, index): Range => ({ ...draft, index, addressCache: new Map() }));
  for (const range of sorted) {
    const pool = list[range.pool.index];
    if (pool === undefined || range.role !== undefined) continue;
    const size = range.last - range.first + 1n;
    if (!range.isExcluded) pool.ranges[range.family].push(range);
    pool.sizes[range.family] += size;
    pool.withheld[range.family] += range.isExcluded ? size : countBuggyIps(range);
  }
  for (const pool of list)
    for (const family of BOTH_FAMILIES) {
      const entries = Map.groupBy(pool.ranges[family], ({ entry }) => entry);
      const inOrder = [...entries].sort(([left], [right]) => left - right);
      pool.entries[family].push(...inOrder.map(([, ranges]) => ranges));
    }
  const byFamily = {
    v4: sorted.filter((range) => range.family === 'v4'),
    v6: sorted.filter((range) => range.family === 'v6'),
  };
  const isForAll = (pool: Pool) => pool.restriction === undefined;
  const autoPools = list.filter((pool) => pool.autoAssign);
  const pools: Pools = {
    list,
    byName: new Map(list.map((pool) => [pool.name, pool])),
    autoAssigned: [...autoPools.filter((pool) => !isForAll(pool)), ...autoPools.filter(isForAll)],
    confiningPools: list.filter((pool) => pool.rules?.confine === true),
    reserved: addReservations(list, byFamily),
    ranges: sorted,
    byFamily,
  };
  compiledPools.set(config, pools);
  return pools;
}

/** Adds the addresses in `reserve` to their pools, and returns them by Service. */
function addReservations(list: readonly MutablePool[], byFamily: Pools['byFamily']): Pools['reserved'] {
  const reserved = new Map<string, PoolVip[]>();
  for (const pool of list) {
    for (const [service, addresses] of Object.entries(pool.rules?.reserve ?? {})) {
      for (const ip of addresses) {
        if (!locate({ byFamily }, ip).isWithheld) pool.withheld[familyOf(ip)] += 1n;
        pool.reservedFor.set(ip, [...(pool.reservedFor.get(ip) ?? []), service]);
      }
    }
    const vips = [...pool.reservedFor.keys()].map((ip) => locate({ byFamily }, ip)).filter(isInPool);
    pool.reserved.push(...vips.sort(compareVips));
    for (const vip of pool.reserved) {
      for (const service of pool.reservedFor.get(vip.ip) ?? [])
        reserved.set(service, [...(reserved.get(service) ?? []), vip]);
    }
  }
  return reserved;
}

type MutablePool = Omit<Pool, 'withheld'> & {
  readonly reserved: PoolVip[];
  readonly reservedFor: Map<Ip, readonly string[]>;
  readonly ranges: Record<Family, Range[]>;
  readonly entries: Record<Family, RangeGroup[]>;
  readonly sizes: Record<Family, bigint>;
  readonly withheld: Record<Family, bigint>;
};

function poolWithoutRanges(config: PoolConfig, index: number): MutablePool {
  return {
    index,
    name: config.name,
    autoAssign: config.autoAssign,
    addresses: config.addresses,
    ranges: { v4: [], v6: [] },
    entries: { v4: [], v6: [] },
    sizes: { v4: 0n, v6: 0n },
    reserved: [],
    reservedFor: new Map(),
    withheld: { v4: 0n, v6: 0n },
    rules: config.rules,
    network: config.network,
    restriction: poolRestrictionOf(config.rules),
  };
}

type RangeDraft = Omit<Range, 'index' | 'addressCache'>;

/** Splits a pool's ranges into excluded and assignable parts. Leaves out host IPs that a pool with `addresses = ["host"]` owns. */
function draftRanges(
  config: PoolConfig,
  pool: Pool | undefined,
  hostPoolRanges: readonly IpRange[],
): RangeDraft[] {
  assert(pool !== undefined, 'a range belongs to a pool');
  const excluded = byFamily(config.rules?.exclude ?? []);
  const others = byFamily(isHostPool(pool) ? [] : hostPoolRanges);
  const roles = subnetAddressesOf(config.layer2);
  return config.ranges.flatMap((range, entry) => {
    const family = familyOf(range.first);
    const ownSpans = splitAtExclusions(toSpan(range), others[family]).filter(({ isExcluded }) => !isExcluded);
    const needed = [...roles.keys()].filter((ip) => rangeContains(range, ip)).sort(compareIps);
    const neededSpans = needed.map((ip) => toSpan({ first: ip, last: ip }));
    return ownSpans
      .flatMap((span) => splitAtExclusions(span, neededSpans))
      .flatMap((part) => {
        const role = part.isExcluded ? roles.get(ipFromNumber(family, part.first)) : undefined;
        return (part.isExcluded ? [part] : splitAtExclusions(part, excluded[family])).map((piece) => {
          return { pool, entry, family, role, ...piece, count: cappedCount(piece.last - piece.first + 1n) };
        });
      });
  });
}

/** Converts ascending ranges to numbers, grouped by IP family. */
function byFamily(ranges: readonly IpRange[]): Readonly<Record<Family, readonly Span[]>> {
  const of = (family: Family) => ranges.filter((each) => familyOf(each.first) === family).map(toSpan);
  return { v4: of('v4'), v6: of('v6') };
}

type Span = { readonly first: bigint; readonly last: bigint };

function toSpan({ first, last }: IpRange): Span {
  return { first: ipToNumber(first), last: ipToNumber(last) };
}

/** Splits a range at the boundaries of `excluded` (ascending), so that a search skips an excluded range in one step. */
function splitAtExclusions(whole: Span, excluded: readonly Span[]): (Span & Pick<Range, 'isExcluded'>)[] {
  const pieces: (Span & Pick<Range, 'isExcluded'>)[] = [];
  let from = whole.first;
  const addUpTo = (last: bigint, isExcluded: boolean): void => {
    if (last < from) return;
    pieces.push({ first: from, last, isExcluded });
    from = last + 1n;
  };
  for (const { first, last } of excluded) {
    if (first > whole.last) break;
    addUpTo(first - 1n, false);
    addUpTo(last < whole.last ? last : whole.last, true);
  }
  addUpTo(whole.last, false);
  return pieces;
}

/** Counts the addresses in the range that `avoid_buggy_ips` skips: those that end in .0 or .255. */
function countBuggyIps({ pool, family, first, last }: Range): bigint {
  if (pool.rules?.avoidBuggyIps !== true || family === 'v6') return 0n;
  const endingIn0 = (last >> 8n) - ((first - 1n) >> 8n);
  const endingIn255 = ((last + 1n) >> 8n) - (first >> 8n);
  return endingIn0 + endingIn255;
}

function compareDrafts(left: RangeDraft, right: RangeDraft): number {
  if (left.family !== right.family) return left.family === 'v4' ? -1 : 1;
  return left.first < right.first ? -1 : left.first > right.first ? 1 : 0;
}

function cappedCount(size: bigint): number {
  return size > BigInt(Number.MAX_SAFE_INTEGER) ? Number.MAX_SAFE_INTEGER : Number(size);
}

/** Finds the pool range that contains `ip`. */
export function locate(pools: Pick<Pools, 'byFamily'>, ip: Ip): LocatedVip {
  const value = ipToNumber(ip);
  const range = findRange(pools.byFamily[familyOf(ip)], value);
  if (range === undefined) return { ip, range, offset: 0, isWithheld: false };
  return { ip, range, offset: offsetIn(range, value), isWithheld: isWithheld(range, ip) };
}

/** Finds the pool range that contains `ip`. An IPv6 address with an outdated network prefix is first moved to the current prefix. */
export function locateWithCurrentPrefix(pools: Pick<Pools, 'byFamily' | 'list'>, ip: Ip): LocatedVip {
  const vip = locate(pools, ip);
  const network = isInPool(vip) || familyOf(ip) === 'v4' ? undefined : networkOfPools(pools);
  const translated = network && locate(pools, withPrefix(ip, network));
  return translated?.range?.pool.network === undefined ? vip : translated;
}

/** Returns the network's current IPv6 prefix, which is prepended to pool ranges such as `::1:0/112`. */
export function networkOfPools({ list }: Pick<Pools, 'list'>): Prefix | undefined {
  return list.find(({ network }) => network !== undefined)?.network;
}

/** Returns the offset of the last address that is in both ranges, which must overlap. */
export function lastOffsetIn(range: Range, other: IpRange): number {
  const last = ipToNumber(other.last);
  return offsetIn(range, last < range.last ? last : range.last);
}

function offsetIn(range: Range, value: bigint): number {
  const offset = value - range.first;
  return offset < BigInt(range.count) ? Number(offset) : range.count;
}

/** Returns the address at `offset`, which must be below `range.count`. Cached, because formatting IPv6 takes microseconds. */
export function addressAt(range: Range, offset: number): PoolAddress {
  const cached = range.addressCache.get(offset);
  if (cached !== undefined) return cached;
  const ip = ipFromNumber(range.family, range.first + BigInt(offset));
  const address = { ip, range, offset, unusable: unusableReason(ip), isWithheld: isWithheld(range, ip) };
  if (range.addressCache.size >= MAX_CACHED_ADDRESSES) range.addressCache.clear();
  range.addressCache.set(offset, address);
  return address;
}

function isWithheld(range: Range, ip: Ip): boolean {
  if (range.role !== undefined) return true;
  return range.pool.rules !== undefined && withheldReason({ ip, range }, undefined) !== undefined;
}

/** Why the pool does not assign the address: its subnet needs it, or it is excluded, reserved for another Service or ends in .0 or .255. */
export function withheldReason(
  { ip, range }: Pick<PoolVip, 'ip' | 'range'>,
  service: string | undefined,
): string | undefined {
  const { name, rules, reservedFor } = range.pool;
  if (range.role !== undefined) return `it is ${range.role}`;
  const owners = reservedFor.get(ip);
  if (owners !== undefined) {
    const isOwner = service !== undefined && owners.includes(service);
    return isOwner ? undefined : `pool "${name}" reserves it for ${owners.join(' and ')}`;
  }
  if (range.isExcluded) {
    const other =
      rules?.externalIpam === undefined ? '' : `, or ${rules.externalIpam} has it in a populated range`;
    return `pool "${name}" excludes it${other}`;
  }
  if (rules?.avoidBuggyIps !== true || !/\.(?:0|255)$/.test(ip)) return undefined;
  return `pool "${name}" skips addresses that end in .0 or .255 (avoid_buggy_ips)`;
}

export function isInRangeGroup({ range }: PoolVip, group: RangeGroup): boolean {
  const [first] = group;
  if (first === undefined || range.pool !== first.pool || range.family !== first.family) return false;
  return group === range.pool.ranges[range.family] || range.entry === first.entry;
}

export function isDhcp({ rules }: Pool): boolean {
  return rules?.maxLeases !== undefined;
}

/** Whether the pool has `addresses = ["host"]`, so that Services share the host's own IPs. */
export function isHostPool({ rules }: Pool): boolean {
  return rules?.isOfHost === true;
}

export function isInPool(vip: LocatedVip): vip is PoolVip {
  return vip.range !== undefined;
}

/** Sorts by address, IPv4 first. */
export function compareVips(left: PoolVip, right: PoolVip): number {
  return left.range.index - right.range.index || left.offset - right.offset;
}

/** `pool "web" (192.0.2.0/28, 16 addresses)`, for messages. */
export function describePool(pool: Pool): string {
  const size = pool.sizes.v4 + pool.sizes.v6;
  const listed = pool.addresses.slice(0, 4).join(', ') + (pool.addresses.length > 4 ? ', …' : '');
  return `pool "${pool.name}" (${listed}, ${size} ${size === 1n ? 'address' : 'addresses'})`;
}

/** Returns `pool "web"` for a whole pool, or `192.0.2.0/28 of pool "web"` for one entry. */
export function describeRangeGroup(group: RangeGroup): string {
  const [first] = group;
  if (first === undefined) return 'no pool';
  const { pool, entry, family } = first;
  const text = `pool "${pool.name}"`;
  return group === pool.ranges[family] ? text : `${pool.addresses[entry]} of ${text}`;
}

export function familyOfPool(pool: Pool): 'v4' | 'v6' | 'dual' {
  if (pool.sizes.v6 === 0n) return 'v4';
  return pool.sizes.v4 === 0n ? 'v6' : 'dual';
}
