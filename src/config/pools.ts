import {
  compareIps,
  familyOf,
  formatRange,
  type IpRange,
  parseRange,
  rangeSize,
  rangesOverlap,
  unusableReason,
} from '../lib/ip.ts';
import { DEFAULT_POOL, DHCP } from './defaults.ts';
import { type KeyPath, quote, USE_DHCP } from './problem.ts';
import { poolKeys } from './schema/pool-schema.ts';

/** An IPv4 pool with more than 2^20 addresses probably has a mistyped prefix length. */
const LARGE_V4_POOL = 1n << 20n;

export type PoolProblem = {
  readonly severity: 'error' | 'warning';
  readonly path: KeyPath;
  readonly message: string;
};

/** Formats the key and the file position of a value, for messages that cite the other side of a conflict. */
export type Places = {
  readonly key: (path: KeyPath) => string;
  readonly place: (path: KeyPath) => string;
};

/** A valid element of a pool's `addresses`. */
type Entry = {
  readonly path: KeyPath;
  readonly pool: number;
  readonly text: string;
  readonly range: IpRange;
};

/**
 * Finds duplicate pool names, overlapping ranges and unusable addresses, without enumerating a range. Takes unvalidated tables, so
 * that all errors are reported together, and skips values of the wrong type.
 */
export function poolProblems(pools: unknown, places: Places): readonly PoolProblem[] {
  if (!Array.isArray(pools)) return [];
  const entries = pools.flatMap((pool, index) => entriesOf(pool, index));
  const known = new Set(Object.keys(poolKeys()));
  return [
    ...pools.flatMap((pool, index) => missingAddresses(pool, index, known)),
    ...repeatedNames(pools, places),
    ...overlaps(entries, pools, places),
    ...entries.flatMap(unusableAddresses),
    ...largePools(entries),
  ];
}

function entriesOf(pool: unknown, index: number): readonly Entry[] {
  const addresses = field(pool, 'addresses');
  if (!Array.isArray(addresses)) return [];
  return addresses.flatMap((text: unknown, position) => {
    const range = typeof text === 'string' ? parseRange(text) : undefined;
    if (typeof text !== 'string' || !range?.ok) return [];
    return [{ path: ['pool', index, 'addresses', position], pool: index, text, range: range.value }];
  });
}

/** Reports a pool without addresses, unless it is empty (as in the packaged file) or has an unknown key, which may be a typo. */
function missingAddresses(pool: unknown, index: number, known: ReadonlySet<string>): readonly PoolProblem[] {
  if (typeof pool !== 'object' || pool === null || isEmptyPool(pool)) return [];
  if (Object.hasOwn(pool, 'addresses') || !Object.keys(pool).every((key) => known.has(key))) return [];
  const message = 'expected addresses such as ["192.0.2.10-192.0.2.50"], got none';
  return [{ severity: 'error', path: ['pool', index, 'addresses'], message }];
}

export function isEmptyPool(pool: unknown): boolean {
  return typeof pool === 'object' && pool !== null && Object.keys(pool).length === 0;
}

function repeatedNames(pools: readonly unknown[], { key, place }: Places): readonly PoolProblem[] {
  const first = new Map<string, number>();
  return pools.flatMap((pool, index) => {
    const name = nameOf(pool);
    if (name === undefined) return [];
    const owner = first.get(name);
    if (owner === undefined) {
      first.set(name, index);
      return [];
    }
    const path = ['pool', owner, 'name'];
    const message = `expected a unique name, got ${quote(name)}, which is ${key(path)} on ${place(path)} too`;
    return [{ severity: 'error', path: ['pool', index, 'name'], message }];
  });
}

/** Compares each range with the preceding one that ends last. This gives one message per overlapping range, not one per pair. */
function overlaps(
  entries: readonly Entry[],
  pools: readonly unknown[],
  places: Places,
): readonly PoolProblem[] {
  const problems: PoolProblem[] = [];
  let reach: Entry | undefined;
  for (const entry of entries.toSorted((left, right) => compareIps(left.range.first, right.range.first))) {
    if (reach !== undefined && rangesOverlap(reach.range, entry.range)) {
      problems.push(overlap(reach, entry, pools, places));
    }
    if (reach === undefined || compareIps(entry.range.last, reach.range.last) > 0) reach = entry;
  }
  return problems;
}

function overlap(left: Entry, right: Entry, pools: readonly unknown[], { key, place }: Places): PoolProblem {
  const [earlier, later] = comparePaths(left, right) < 0 ? [left, right] : [right, left];
  const shared = {
    first: right.range.first,
    last: compareIps(left.range.last, right.range.last) < 0 ? left.range.last : right.range.last,
  };
  const same = earlier.pool === later.pool;
  const name = (entry: Entry): string => {
    const known = nameOf(pools[entry.pool]);
    return known === undefined ? key(['pool', entry.pool]) : `pool ${quote(known)}`;
  };
  const expected = same ? 'expected each address once' : 'expected addresses that are in no other pool';
  const other = `${quote(earlier.text)} of ${same ? 'the same pool' : name(earlier)} on ${place(earlier.path)}`;
  const message = `${expected}, got ${quote(later.text)} of ${name(later)}, which shares ${formatRange(shared)} with ${other}`;
  // Each address belongs to one pool, so a DHCP pool cannot list a whole subnet that contains another pool.
  const dhcp = same ? undefined : [later, earlier].find(({ pool }) => field(pools[pool], 'ipam') === DHCP);
  const remedy =
    dhcp === undefined
      ? ''
      : `; set the addresses of ${name(dhcp)} to the range that the DHCP server leases, and keep ${name(dhcp === later ? earlier : later)} outside that range or remove it`;
  return { severity: 'error', path: later.path, message: `${message}${remedy}` };
}

function comparePaths(left: Entry, right: Entry): number {
  return left.pool - right.pool || Number(left.path.at(-1)) - Number(right.path.at(-1));
}

function unusableAddresses(entry: Entry): readonly PoolProblem[] {
  const { first, last } = entry.range;
  const [firstReason, lastReason] = [unusableReason(first), unusableReason(last)];
  if (firstReason === undefined && lastReason === undefined) return [];
  const which = firstReason === undefined ? last : first;
  const why = `${which} cannot be a VIP, ${firstReason ?? lastReason}`;
  const message = `expected usable addresses, got ${quote(entry.text)}: ${why}`;
  // 0.0.0.0 is kube-vip's notation for DHCP.
  if (last === '0.0.0.0')
    return [{ severity: 'error', path: entry.path, message: `${message}; ${USE_DHCP}` }];
  // Each reserved block is contiguous and has its own reason, so equal reasons at both ends mean that the whole range is unusable.
  if (firstReason === lastReason) return [{ severity: 'error', path: entry.path, message }];
  return [{ severity: 'warning', path: entry.path, message: `${message}; such addresses are skipped` }];
}

function largePools(entries: readonly Entry[]): readonly PoolProblem[] {
  const sizes = new Map<number, bigint>();
  for (const { pool, range } of entries) {
    if (familyOf(range.first) === 'v4') sizes.set(pool, (sizes.get(pool) ?? 0n) + rangeSize(range));
  }
  return [...sizes].flatMap(([pool, size]) => {
    if (size <= LARGE_V4_POOL) return [];
    const message = `expected at most ${LARGE_V4_POOL} IPv4 addresses, got ${size}; is a prefix length mistyped?`;
    return [{ severity: 'warning', path: ['pool', pool, 'addresses'], message }];
  });
}

function nameOf(pool: unknown): string | undefined {
  if (isEmptyPool(pool)) return undefined;
  const name = field(pool, 'name') ?? DEFAULT_POOL;
  return typeof name === 'string' ? name : undefined;
}

/** Reads a key from an unvalidated value. Returns undefined if the value is not a table or lacks the key. */
export function field(table: unknown, key: string): unknown {
  if (typeof table !== 'object' || table === null || !Object.hasOwn(table, key)) return undefined;
  return (table as Record<string, unknown>)[key];
}
