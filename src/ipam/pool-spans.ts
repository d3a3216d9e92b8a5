import type { NamedRange, PoolConfig } from '../config/types.ts';
import { isHostPart } from '../lib/host-part.ts';
import { familyOf, type Ip, ipFromNumber, ipToNumber } from '../lib/ip.ts';
import { findRange, type NumberRange } from '../lib/number-ranges.ts';

/** Maps both families onto one number line. The gap keeps the last IPv4 address from being adjacent to the first IPv6 address. */
const V6_OFFSET = 1n << 33n;

type Numbered = NumberRange & { readonly pool: string };

/** An immutable set of IP ranges, each labelled with a pool name. Adjacent ranges of one pool are merged. */
export class PoolSpans {
  /** Ascending and disjoint. */
  readonly #numbered: readonly (Numbered & { readonly span: NamedRange })[];
  readonly list: readonly NamedRange[];

  private constructor(numbered: readonly Numbered[]) {
    this.#numbered = numbered.map((each) => ({ ...each, span: toSpan(each) }));
    this.list = this.#numbered.map(({ span }) => span);
  }

  /** Where spans overlap, the one that starts lower wins. */
  static of(spans: readonly NamedRange[]): PoolSpans {
    const sorted = spans
      .map(({ pool, first, last }) => ({ pool, first: numberOf(first), last: numberOf(last) }))
      .sort((left, right) => Number(left.first - right.first));
    const joined: Numbered[] = [];
    for (const span of sorted) {
      const before = joined.at(-1);
      if (before === undefined || span.first > before.last + 1n) joined.push(span);
      else if (span.last <= before.last) continue;
      else if (span.pool === before.pool) joined[joined.length - 1] = { ...before, last: span.last };
      else joined.push({ ...span, first: before.last + 1n });
    }
    return new PoolSpans(joined);
  }

  /** Omits IPv6 host parts, whose addresses change with the network's prefix. */
  static ofPools(pools: readonly PoolConfig[]): PoolSpans {
    return PoolSpans.of(
      pools.flatMap(({ name, ranges }) =>
        ranges.flatMap((range) => (isHostPart(range.last) ? [] : [{ pool: name, ...range }])),
      ),
    );
  }

  /** Returns the span that contains the address. */
  at(ip: Ip): NamedRange | undefined {
    if (this.list.length === 0) return undefined;
    return findRange(this.#numbered, numberOf(ip))?.span;
  }

  without(other: PoolSpans): PoolSpans {
    const holes = other.#numbered;
    const left: Numbered[] = [];
    let at = 0;
    for (const span of this.#numbered) {
      let { first } = span;
      // Step back by one, because the previous hole may extend into this span.
      for (at = Math.max(0, at - 1); at < holes.length; at++) {
        const hole = holes[at];
        if (hole === undefined || hole.first > span.last) break;
        if (hole.first > first) left.push({ ...span, first, last: hole.first - 1n });
        if (hole.last >= first) first = hole.last + 1n;
      }
      if (first <= span.last) left.push({ ...span, first });
    }
    return new PoolSpans(left);
  }

  /** Returns the union of both sets. Where they overlap, this set wins. */
  over(other: PoolSpans): PoolSpans {
    return PoolSpans.of([...this.list, ...other.without(this).list]);
  }
}

function numberOf(ip: Ip): bigint {
  return ipToNumber(ip) + (familyOf(ip) === 'v6' ? V6_OFFSET : 0n);
}

function toSpan({ pool, first, last }: Numbered): NamedRange {
  const ipOf = (value: bigint) =>
    value < V6_OFFSET ? ipFromNumber('v4', value) : ipFromNumber('v6', value - V6_OFFSET);
  return { pool, first: ipOf(first), last: ipOf(last) };
}
