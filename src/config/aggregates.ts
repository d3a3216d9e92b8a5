import {
  BOTH_FAMILIES,
  compareIps,
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type IpRange,
  prefixOf,
  prefixRange,
  rangesOverlap,
} from '../lib/ip.ts';
import { field, type KeyLocator, type PoolProblem, parsedRanges } from './pools.ts';
import { quote } from './problem.ts';

/** A contiguous address range that one pool's aggregate BGP routes cover. A pool's overlapping aggregates are merged into one range. */
type AggregateRange = {
  readonly pool: number;
  readonly name: string;
  readonly family: Family;
  readonly length: number;
  readonly range: IpRange;
};

/** Warns about aggregates that are unused or overlap. Takes unvalidated `[[pool]]` tables and never enumerates a range. */
export function aggregateProblems(pools: unknown, locations: KeyLocator): readonly PoolProblem[] {
  if (!Array.isArray(pools)) return [];
  return [
    ...unusedAggregateWarnings(pools),
    ...sharedAggregates(pools).map((shared) => toWarning(shared, locations)),
  ];
}

/** Warns about an aggregate for an IP family in which the pool has no addresses. */
function unusedAggregateWarnings(pools: readonly unknown[]): readonly PoolProblem[] {
  return pools.flatMap((pool, index) => {
    const ranges = rangesOf(pool);
    if (ranges.length === 0) return [];
    return BOTH_FAMILIES.flatMap((family): readonly PoolProblem[] => {
      if (aggregateLengthOf(pool, family) === undefined) return [];
      if (ranges.some(({ first }) => familyOf(first) === family)) return [];
      const message = `has no effect in a pool without ${family === 'v4' ? 'IPv4' : 'IPv6'} addresses`;
      return [{ severity: 'warning', path: ['pool', index, 'aggregate', family], message }];
    });
  });
}

function aggregateRangesOf(pool: unknown, index: number): readonly AggregateRange[] {
  const name = field(pool, 'name');
  const aggregates: AggregateRange[] = [];
  for (const range of rangesOf(pool).toSorted((left, right) => compareIps(left.first, right.first))) {
    const family = familyOf(range.first);
    const length = aggregateLengthOf(pool, family);
    if (length === undefined) continue;
    const { first } = prefixRange(prefixOf(range.first, length));
    const { last } = prefixRange(prefixOf(range.last, length));
    const previous = aggregates.at(-1);
    if (previous !== undefined && rangesOverlap(previous.range, { first, last })) {
      const end = compareIps(previous.range.last, last) > 0 ? previous.range.last : last;
      aggregates[aggregates.length - 1] = { ...previous, range: { first: previous.range.first, last: end } };
    } else {
      const poolName = typeof name === 'string' ? name : String(index);
      aggregates.push({ pool: index, name: poolName, family, length, range: { first, last } });
    }
  }
  return aggregates;
}

/** Two pools' overlapping aggregate ranges, in file order. `inner` repeats whichever of the two starts inside the other. */
export type SharedAggregate = {
  readonly earlier: AggregateRange;
  readonly later: AggregateRange;
  readonly inner: AggregateRange;
};

/** Finds pools whose aggregates overlap, and returns each pair once. `pools` may be unvalidated. */
export function sharedAggregates(pools: unknown): readonly SharedAggregate[] {
  if (!Array.isArray(pools)) return [];
  const aggregates = pools.flatMap((pool, index) => aggregateRangesOf(pool, index));
  const byPoolPair = new Map<string, SharedAggregate>();
  let lastEndingRange: AggregateRange | undefined;
  for (const entry of aggregates.toSorted((left, right) => compareIps(left.range.first, right.range.first))) {
    if (
      lastEndingRange !== undefined &&
      lastEndingRange.pool !== entry.pool &&
      rangesOverlap(lastEndingRange.range, entry.range)
    ) {
      const [earlier, later] =
        lastEndingRange.pool < entry.pool ? [lastEndingRange, entry] : [entry, lastEndingRange];
      const pair = `${earlier.pool} ${later.pool}`;
      if (!byPoolPair.has(pair)) byPoolPair.set(pair, { earlier, later, inner: entry });
    }
    if (lastEndingRange === undefined || compareIps(entry.range.last, lastEndingRange.range.last) > 0)
      lastEndingRange = entry;
  }
  return [...byPoolPair.values()];
}

/** For each pool, returns the names of all pools that have addresses inside its aggregates. */
export function poolsUnderAggregates(
  pools: readonly { readonly name: string }[],
): readonly (readonly string[])[] {
  const ranges = pools.map(rangesOf);
  return pools.map((pool, index) => {
    const aggregates = aggregateRangesOf(pool, index);
    const isCovered = (range: IpRange) => aggregates.some((entry) => rangesOverlap(entry.range, range));
    return pools.flatMap(({ name }, other) => (ranges[other]?.some(isCovered) ? name : []));
  });
}

function toWarning({ earlier, later, inner }: SharedAggregate, { locationOf }: KeyLocator): PoolProblem {
  const { family, length } = later;
  const [ownPrefix, otherPrefix] = [later, earlier].map((aggregate) =>
    formatPrefix(prefixOf(inner.range.first, aggregate.length)),
  );
  const consequence =
    earlier.length === length
      ? 'both pools share one route, which is advertised until neither has a VIP'
      : 'where both are routed, the longer prefix wins';
  const keyPath = ['pool', later.pool, 'aggregate', family];
  const otherLocation = locationOf(['pool', earlier.pool, 'aggregate', family]);
  const message =
    `expected an aggregate that overlaps no other, got ${length}, whose ${ownPrefix} overlaps ${otherPrefix} ` +
    `of pool ${quote(earlier.name)} on ${otherLocation}: ${consequence}`;
  return { severity: 'warning', path: keyPath, message };
}

function rangesOf(pool: unknown): readonly IpRange[] {
  return parsedRanges(field(pool, 'addresses')).map(({ range }) => range);
}

function aggregateLengthOf(pool: unknown, family: Family): number | undefined {
  const length = field(field(pool, 'aggregate'), family);
  if (typeof length !== 'number' || !Number.isInteger(length)) return undefined;
  return length >= 0 && length <= FAMILY_BITS[family] ? length : undefined;
}
