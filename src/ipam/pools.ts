import type { PoolConfig, PoolRules } from '../config/types.ts';
import { assert } from '../lib/assert.ts';
import { inNetwork } from '../lib/host-part.ts';
import {
  type Family,
  familyOf,
  type Ip,
  type IpRange,
  ipFromNumber,
  ipToNumber,
  type Prefix,
  prefixRange,
  unusableReason,
} from '../lib/ip.ts';
import { rangeWith } from '../lib/number-ranges.ts';
import { type Audience, audienceOf } from './pool-access.ts';

/** The pools of a configuration in the form that allocation reads: ranges sorted, sizes counted, addresses not enumerated. */
export type Pools = {
  /** In configuration order. */
  readonly list: readonly Pool[];
  readonly byName: ReadonlyMap<string, Pool>;
  /** Those for Services that name no pool: first the pools for certain Services, then the pools for all. */
  readonly unasked: readonly Pool[];
  /** Those with `confine`. */
  readonly confining: readonly Pool[];
  /** The addresses that `reserve` has for each Service, in configuration order. */
  readonly reserved: ReadonlyMap<string, readonly PoolPlace[]>;
  /** All ranges of all pools, v4 before v6, ascending; `Range.index` is the index in this list. */
  readonly ranges: readonly Range[];
  readonly byFamily: Readonly<Record<Family, readonly Range[]>>;
};

export type Pool = {
  readonly index: number;
  readonly name: string;
  readonly autoAssign: boolean;
  /** As written, for messages. */
  readonly addresses: readonly string[];
  /** Without those that `exclude` covers, ascending. */
  readonly ranges: Readonly<Record<Family, Section>>;
  /** The same for each entry of `addresses`, in configuration order. */
  readonly entries: Readonly<Record<Family, readonly Section[]>>;
  /** Including addresses that the pool does not give. */
  readonly sizes: Readonly<Record<Family, bigint>>;
  /** The addresses in `reserve`, ascending. */
  readonly reserved: readonly PoolPlace[];
  /** The Services that `reserve` has each address for. */
  readonly reservedFor: ReadonlyMap<Ip, readonly string[]>;
  /** How many addresses the pool keeps back from Services in general, see `withheldReason()`. */
  readonly withheld: Readonly<Record<Family, bigint>>;
  readonly rules: PoolRules | undefined;
  /** The prefix of its host parts; undefined when it has none, or the host has no network now. */
  readonly network: Prefix | undefined;
  /** The Services that it is for; undefined: all. */
  readonly audience: Audience | undefined;
};

/** Where a Service gets one address from: all ranges of a pool and family, or those of one entry of its `addresses`. */
export type Section = readonly Range[];

/** Addresses of one entry of a pool, of which either all or none are excluded. */
export type Range = {
  readonly index: number;
  readonly pool: Pool;
  /** The index in `addresses` of the pool. */
  readonly entry: number;
  readonly isExcluded: boolean;
  readonly family: Family;
  readonly first: bigint;
  readonly last: bigint;
  /** The size of the range, but at most 2^53 - 1, so that every offset is an exact number. */
  readonly count: number;
  readonly members: Map<number, Member>;
};

/**
 * An address and its place in the pools. `range` is undefined when no pool has the address (any more). `offset` counts from
 * the first address of the range, and is `count` for addresses beyond that. A flat object, because a run reads 10,000 of
 * them.
 */
export type PoolPosition = {
  readonly ip: Ip;
  readonly range: Range | undefined;
  readonly offset: number;
  /** The pool keeps it back from Services in general, see `withheldReason()`. */
  readonly isWithheld: boolean;
};

/** An address that is in a pool. */
export type PoolPlace = PoolPosition & { readonly range: Range };

/** An address of a pool. `unusable` says why no network can use it; undefined when it is usable. */
export type Member = PoolPlace & { readonly unusable: string | undefined };

/** Address texts cached per range: each plan reads those that a register has for others. Overflow: the cache is emptied. */
const MEMBERS_CACHED = 16_384;

const compiled = new WeakMap<readonly PoolConfig[], Pools>();

/** The result is cached per array, so the same configuration is compiled only once. */
export function compilePools(config: readonly PoolConfig[]): Pools {
  const known = compiled.get(config);
  if (known !== undefined) return known;
  const list = config.map(poolWithoutRanges);
  const ofHost = config.flatMap((pool) => (pool.rules?.isOfHost ? pool.ranges : []));
  const ranges = config.flatMap((pool, index) => draftRanges(pool, list[index], ofHost));
  ranges.sort(compareDrafts);
  const sorted = ranges.map((draft, index): Range => ({ ...draft, index, members: new Map() }));
  for (const range of sorted) {
    const pool = list[range.pool.index];
    if (pool === undefined) continue;
    const size = range.last - range.first + 1n;
    if (!range.isExcluded) pool.ranges[range.family].push(range);
    pool.sizes[range.family] += size;
    pool.withheld[range.family] += range.isExcluded ? size : buggyIn(range);
  }
  for (const pool of list)
    for (const family of ['v4', 'v6'] as const) {
      const entries = Map.groupBy(pool.ranges[family], ({ entry }) => entry);
      const inOrder = [...entries].sort(([left], [right]) => left - right);
      pool.entries[family].push(...inOrder.map(([, ranges]) => ranges));
    }
  const byFamily = {
    v4: sorted.filter((range) => range.family === 'v4'),
    v6: sorted.filter((range) => range.family === 'v6'),
  };
  const isForAll = (pool: Pool) => pool.audience === undefined;
  const auto = list.filter((pool) => pool.autoAssign);
  const pools: Pools = {
    list,
    byName: new Map(list.map((pool) => [pool.name, pool])),
    unasked: [...auto.filter((pool) => !isForAll(pool)), ...auto.filter(isForAll)],
    confining: list.filter((pool) => pool.rules?.confine === true),
    reserved: reserve(list, byFamily),
    ranges: sorted,
    byFamily,
  };
  compiled.set(config, pools);
  return pools;
}

/** Enters the reserved addresses into their pools. Returns those of each Service. */
function reserve(list: readonly GrowingPool[], byFamily: Pools['byFamily']): Pools['reserved'] {
  const reserved = new Map<string, PoolPlace[]>();
  for (const pool of list) {
    for (const [service, addresses] of Object.entries(pool.rules?.reserve ?? {})) {
      for (const ip of addresses) {
        if (!locate({ byFamily }, ip).isWithheld) pool.withheld[familyOf(ip)] += 1n;
        pool.reservedFor.set(ip, [...(pool.reservedFor.get(ip) ?? []), service]);
      }
    }
    const places = [...pool.reservedFor.keys()].map((ip) => locate({ byFamily }, ip)).filter(isInPool);
    pool.reserved.push(...places.sort(comparePlaces));
    for (const place of pool.reserved) {
      for (const service of pool.reservedFor.get(place.ip) ?? [])
        reserved.set(service, [...(reserved.get(service) ?? []), place]);
    }
  }
  return reserved;
}

type GrowingPool = Omit<Pool, 'withheld'> & {
  readonly reserved: PoolPlace[];
  readonly reservedFor: Map<Ip, readonly string[]>;
  readonly ranges: Record<Family, Range[]>;
  readonly entries: Record<Family, Section[]>;
  readonly sizes: Record<Family, bigint>;
  readonly withheld: Record<Family, bigint>;
};

function poolWithoutRanges(config: PoolConfig, index: number): GrowingPool {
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
    audience: audienceOf(config.rules),
  };
}

type RangeDraft = Omit<Range, 'index' | 'members'>;

/** `ofHost`: the host's own addresses, if a pool is for them. They are in no other pool. */
function draftRanges(config: PoolConfig, pool: Pool | undefined, ofHost: readonly IpRange[]): RangeDraft[] {
  assert(pool !== undefined, 'a range belongs to a pool');
  const excluded = byFamily(config.rules?.exclude ?? []);
  const others = byFamily(isOfHost(pool) ? [] : ofHost);
  return config.ranges.flatMap((range, entry) => {
    const family = familyOf(range.first);
    const own = cut(toSpan(range), others[family]).filter(({ isExcluded }) => !isExcluded);
    return own.flatMap((part) =>
      cut(part, excluded[family]).map((piece) => {
        return { pool, entry, family, ...piece, count: reachable(piece.last - piece.first + 1n) };
      }),
    );
  });
}

/** `ranges` are in ascending order. */
function byFamily(ranges: readonly IpRange[]): Readonly<Record<Family, readonly Span[]>> {
  const of = (family: Family) => ranges.filter((each) => familyOf(each.first) === family).map(toSpan);
  return { v4: of('v4'), v6: of('v6') };
}

/** The numbers from `first` to `last`. */
type Span = { readonly first: bigint; readonly last: bigint };

function toSpan({ first, last }: IpRange): Span {
  return { first: ipToNumber(first), last: ipToNumber(last) };
}

/**
 * Cuts a range where excluded addresses begin and end, so that a search skips any number of them in one step. `excluded` is
 * in ascending order.
 */
function cut(whole: Span, excluded: readonly Span[]): (Span & Pick<Range, 'isExcluded'>)[] {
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

/** How many addresses of the range `avoid_buggy_ips` applies to. */
function buggyIn({ pool, family, first, last }: Range): bigint {
  if (pool.rules?.avoidBuggyIps !== true || family === 'v6') return 0n;
  const endingIn0 = (last >> 8n) - ((first - 1n) >> 8n);
  const endingIn255 = ((last + 1n) >> 8n) - (first >> 8n);
  return endingIn0 + endingIn255;
}

function compareDrafts(left: RangeDraft, right: RangeDraft): number {
  if (left.family !== right.family) return left.family === 'v4' ? -1 : 1;
  return left.first < right.first ? -1 : left.first > right.first ? 1 : 0;
}

function reachable(size: bigint): number {
  return size > BigInt(Number.MAX_SAFE_INTEGER) ? Number.MAX_SAFE_INTEGER : Number(size);
}

/** Finds the place of `ip` in the pools. */
export function locate(pools: Pick<Pools, 'byFamily'>, ip: Ip): PoolPosition {
  const value = ipToNumber(ip);
  const range = rangeWith(pools.byFamily[familyOf(ip)], value);
  if (range === undefined) return { ip, range, offset: 0, isWithheld: false };
  return { ip, range, offset: offsetIn(range, value), isWithheld: isWithheld(range, ip) };
}

/** Like `locate()`. An address with a former prefix of the network is where that with the present one is. */
export function locateNow(pools: Pick<Pools, 'byFamily' | 'list'>, ip: Ip): PoolPosition {
  const place = locate(pools, ip);
  const network = isInPool(place) || familyOf(ip) === 'v4' ? undefined : networkOfPools(pools);
  const now = network && locate(pools, inNetwork(ip, network));
  return now?.range?.pool.network === undefined ? place : now;
}

/** The network of the host parts in the pools. */
export function networkOfPools({ list }: Pick<Pools, 'list'>): Prefix | undefined {
  return list.find(({ network }) => network !== undefined)?.network;
}

/** The offset of the last address that the range and the prefix have in common. They have one. */
export function lastOffsetIn(range: Range, prefix: Prefix): number {
  const last = ipToNumber(prefixRange(prefix).last);
  return offsetIn(range, last < range.last ? last : range.last);
}

function offsetIn(range: Range, value: bigint): number {
  const offset = value - range.first;
  return offset < BigInt(range.count) ? Number(offset) : range.count;
}

/** The address at `offset` (below `range.count`). Cached, because formatting a v6 address takes microseconds. */
export function memberAt(range: Range, offset: number): Member {
  const known = range.members.get(offset);
  if (known !== undefined) return known;
  const ip = ipFromNumber(range.family, range.first + BigInt(offset));
  const member = { ip, range, offset, unusable: unusableReason(ip), isWithheld: isWithheld(range, ip) };
  if (range.members.size >= MEMBERS_CACHED) range.members.clear();
  range.members.set(offset, member);
  return member;
}

function isWithheld(range: Range, ip: Ip): boolean {
  return range.pool.rules !== undefined && withheldReason({ ip, range }, undefined) !== undefined;
}

/**
 * Why the pool does not give this address to `service`; undefined when it does. A Service that has the address keeps it.
 * Without `service`: to a Service for which nothing is reserved.
 */
export function withheldReason(
  { ip, range }: Pick<PoolPlace, 'ip' | 'range'>,
  service: string | undefined,
): string | undefined {
  const { name, rules, reservedFor } = range.pool;
  const owners = reservedFor.get(ip);
  if (owners !== undefined) {
    const isOwner = service !== undefined && owners.includes(service);
    return isOwner ? undefined : `pool "${name}" reserves it for ${owners.join(' and ')}`;
  }
  if (range.isExcluded) {
    const other = rules?.register === undefined ? '' : `, or ${rules.register} has it in a populated range`;
    return `pool "${name}" excludes it${other}`;
  }
  if (rules?.avoidBuggyIps !== true || !/\.(?:0|255)$/.test(ip)) return undefined;
  return `pool "${name}" skips addresses that end in .0 or .255 (avoid_buggy_ips)`;
}

/** Whether the address belongs to the section. */
export function isIn({ range }: PoolPlace, section: Section): boolean {
  const [first] = section;
  if (first === undefined || range.pool !== first.pool || range.family !== first.family) return false;
  return section === range.pool.ranges[range.family] || range.entry === first.entry;
}

/** Whether a DHCP server chooses the addresses of the pool. */
export function isDhcp({ rules }: Pool): boolean {
  return rules?.maxLeases !== undefined;
}

/** Whether Services get the host's own addresses from the pool. */
export function isOfHost({ rules }: Pool): boolean {
  return rules?.isOfHost === true;
}

export function isInPool(place: PoolPosition): place is PoolPlace {
  return place.range !== undefined;
}

/** Ascending by number, v4 before v6. */
export function comparePlaces(left: PoolPlace, right: PoolPlace): number {
  return left.range.index - right.range.index || left.offset - right.offset;
}

/** `pool "web" (192.0.2.0/28, 16 addresses)`, for messages. */
export function describePool(pool: Pool): string {
  const size = pool.sizes.v4 + pool.sizes.v6;
  const listed = pool.addresses.slice(0, 4).join(', ') + (pool.addresses.length > 4 ? ', …' : '');
  return `pool "${pool.name}" (${listed}, ${size} ${size === 1n ? 'address' : 'addresses'})`;
}

/** `pool "web"`, or `192.0.2.0/28 of pool "web"` for one entry. */
export function describeSection(section: Section): string {
  const [first] = section;
  if (first === undefined) return 'no pool';
  const { pool, entry, family } = first;
  const text = `pool "${pool.name}"`;
  return section === pool.ranges[family] ? text : `${pool.addresses[entry]} of ${text}`;
}

export function familyOfPool(pool: Pool): 'v4' | 'v6' | 'dual' {
  if (pool.sizes.v6 === 0n) return 'v4';
  return pool.sizes.v4 === 0n ? 'v6' : 'dual';
}
