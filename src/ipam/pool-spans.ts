import type { NamedRange, PoolConfig } from '../config/types.ts';
import { isHostPart } from '../lib/host-part.ts';
import { familyOf, type Ip, ipFromNumber, ipToNumber } from '../lib/ip.ts';
import { findRange, type NumberRange } from '../lib/number-ranges.ts';

/** Added to IPv6 addresses, so that both families sort on one number line. It leaves a gap, so that their ranges never merge. */
const V6_OFFSET = 1n << 33n;

type NumericSpan = NumberRange & { readonly pool: string };

/** An immutable set of IP ranges, each labelled with a pool name. Adjacent ranges of one pool are merged. */
export class PoolSpans {
  /** The ranges as numbers, ascending and disjoint. */
  readonly #numericRanges: readonly (NumericSpan & { readonly span: NamedRange })[];
  readonly list: readonly NamedRange[];

  private constructor(numeric: readonly NumericSpan[]) {
    this.#numericRanges = numeric.map((each) => ({ ...each, span: toSpan(each) }));
    this.list = this.#numericRanges.map(({ span }) => span);
  }

  /** Builds a set of ranges. An overlap goes to the range that starts lower. */
  static of(spans: readonly NamedRange[]): PoolSpans {
    const sorted = spans
      .map(({ pool, first, last }) => ({ pool, first: numberOf(first), last: numberOf(last) }))
      .sort((left, right) => Number(left.first - right.first));
    const merged: NumericSpan[] = [];
    for (const span of sorted) {
      const previous = merged.at(-1);
      if (previous === undefined || span.first > previous.last + 1n) merged.push(span);
      else if (span.last <= previous.last) continue;
      else if (span.pool === previous.pool) merged[merged.length - 1] = { ...previous, last: span.last };
      else merged.push({ ...span, first: previous.last + 1n });
    }
    return new PoolSpans(merged);
  }

  /** Returns the pools' ranges, except those of IPv6 interface identifiers (`::1:7`), whose addresses change with the network's prefix. */
  static ofPools(pools: readonly PoolConfig[]): PoolSpans {
    return PoolSpans.of(
      pools.flatMap(({ name, ranges }) =>
        ranges.flatMap((range) => (isHostPart(range.last) ? [] : [{ pool: name, ...range }])),
      ),
    );
  }

  /** Returns the range that contains the address, with its pool name. */
  at(ip: Ip): NamedRange | undefined {
    if (this.list.length === 0) return undefined;
    return findRange(this.#numericRanges, numberOf(ip))?.span;
  }

  without(other: PoolSpans): PoolSpans {
    const holes = other.#numericRanges;
    const remaining: NumericSpan[] = [];
    let holeIndex = 0;
    for (const span of this.#numericRanges) {
      let { first } = span;
      // Go back one hole, because the last hole in the previous range may extend into this range.
      for (holeIndex = Math.max(0, holeIndex - 1); holeIndex < holes.length; holeIndex++) {
        const hole = holes[holeIndex];
        if (hole === undefined || hole.first > span.last) break;
        if (hole.first > first) remaining.push({ ...span, first, last: hole.first - 1n });
        if (hole.last >= first) first = hole.last + 1n;
      }
      if (first <= span.last) remaining.push({ ...span, first });
    }
    return new PoolSpans(remaining);
  }

  /** Returns the union of both sets. Where they overlap, this set wins. */
  overlay(other: PoolSpans): PoolSpans {
    return PoolSpans.of([...this.list, ...other.without(this).list]);
  }
}

function numberOf(ip: Ip): bigint {
  return ipToNumber(ip) + (familyOf(ip) === 'v6' ? V6_OFFSET : 0n);
}

function toSpan({ pool, first, last }: NumericSpan): NamedRange {
  const ipOf = (value: bigint) =>
    value < V6_OFFSET ? ipFromNumber('v4', value) : ipFromNumber('v6', value - V6_OFFSET);
  return { pool, first: ipOf(first), last: ipOf(last) };
}
