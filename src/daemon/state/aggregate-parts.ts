import type { PoolConfig } from '../../config/types.ts';
import type { NeededAddress } from '../../ipam/types.ts';
import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  type IpRange,
  ipFromNumber,
  ipToNumber,
  meaningIn,
  overlap,
  type Prefix,
  prefixRange,
} from '../../lib/ip.ts';
import { type NumberRange, rangeWith } from '../../lib/number-ranges.ts';

/**
 * What routers may be told of an aggregate. They send the hosts everything for a route that they are told, and the hosts drop
 * what is for no Service. So a route must not hold the address of another machine: all of it has to be in pools, and nobody may
 * need an address of it. Where that is not so for the whole aggregate, it is for parts of it.
 *
 * Excluded addresses count as those of the pool: an operator who lists all of an aggregate wants one route, and many routers refuse
 * longer prefixes.
 */

/**
 * A part costs the pool its first and its last address, as the kernel treats them as those of a subnet. So a part has at least 64
 * addresses. What is left has a route for each address: at most 63 on each side of a part.
 */
const PART_BITS_MIN = 6;

/** How `faultOf()` ends when nobody is known to need an address. */
export const IN_NO_POOL = 'contains addresses that are not in any pool';

export class AggregateParts {
  readonly #needed: readonly NeededAddress[];
  /** The addresses that no other machine has: they are in pools, and nobody needs them. Ascending; neighbours are joined. */
  readonly #ours: Readonly<Record<Family, readonly NumberRange[]>>;
  /** By aggregate: why routers must not be told all of it. */
  readonly #faults = new Map<string, string>();
  /** The first and last addresses of parts, and whether a Service had them. */
  readonly #ends = new Map<Ip, boolean>();
  #taken: ReadonlySet<Ip> = new Set();

  constructor(pools: readonly PoolConfig[] = [], needed: readonly NeededAddress[] = []) {
    this.#needed = needed;
    const pooled = pools.flatMap(({ ranges }) => ranges);
    const without = needed.map(({ prefix }) => prefixRange(prefix));
    this.#ours = { v4: subtract(pooled, without, 'v4'), v6: subtract(pooled, without, 'v6') };
  }

  /** Takes the addresses that Services have. Returns whether that may change parts. */
  update(taken: ReadonlySet<Ip>): boolean {
    this.#taken = taken;
    const isChanged = this.#ends.entries().some(([ip, was]) => taken.has(ip) !== was);
    if (isChanged) this.#ends.clear();
    return isChanged;
  }

  /** The aggregate if routers may be told all of it, or else its largest part that holds the address; undefined without one. */
  partOf(ip: Ip, aggregate: Prefix): Prefix | undefined {
    const family = familyOf(ip);
    const value = ipToNumber(ip);
    const around = rangeWith(this.#ours[family], value);
    if (around === undefined) return undefined;
    const whole = toNumbers(prefixRange(aggregate));
    const first = this.#isOurs(whole.first, around, aggregate) ? whole.first : around.first;
    const last = this.#isOurs(whole.last, around, aggregate) ? whole.last : around.last;
    if (first === whole.first && last === whole.last) return aggregate;
    for (let bits = FAMILY_BITS[family] - aggregate.length - 1; bits >= PART_BITS_MIN; bits--) {
      const start = (value >> BigInt(bits)) << BigInt(bits);
      const end = start + (1n << BigInt(bits)) - 1n;
      if (start < first || end > last) continue;
      const part = { network: ipFromNumber(family, start), length: FAMILY_BITS[family] - bits };
      if (!this.#isLost(part, part.network) && !this.#isLost(part, ipFromNumber(family, end))) return part;
    }
    return undefined;
  }

  /** Why routers must not be told all of an aggregate for which `partOf()` returned another prefix, or none. */
  faultOf(aggregate: Prefix): string {
    const key = formatPrefix(aggregate);
    const known = this.#faults.get(key);
    if (known !== undefined) return known;
    const need = this.#needed.find(({ prefix }) => overlap(prefix, aggregate));
    const fault = need === undefined ? IN_NO_POOL : needText(need);
    this.#faults.set(key, fault);
    return fault;
  }

  /** Whether no other machine has this end of the aggregate. Beside a range of ours, it may be one that no machine can have. */
  #isOurs(end: bigint, around: NumberRange, aggregate: Prefix): boolean {
    if (end >= around.first && end <= around.last) return true;
    if (end !== around.first - 1n && end !== around.last + 1n) return false;
    const ip = ipFromNumber(familyOf(aggregate.network), end);
    return (
      meaningIn(aggregate, ip) !== undefined && !this.#needed.some(({ prefix }) => prefix.network === ip)
    );
  }

  /** Whether the part would take an address from a Service that has it. */
  #isLost(part: Prefix, end: Ip): boolean {
    if (meaningIn(part, end) === undefined) return false;
    const isTaken = this.#taken.has(end);
    this.#ends.set(end, isTaken);
    return isTaken;
  }
}

function toNumbers({ first, last }: IpRange): NumberRange {
  return { first: ipToNumber(first), last: ipToNumber(last) };
}

/** Of one family, ascending. Those that overlap or touch each other are joined. */
function joined(ranges: readonly IpRange[], family: Family): readonly NumberRange[] {
  const sorted = ranges
    .filter(({ first }) => familyOf(first) === family)
    .map(toNumbers)
    .sort((left, right) => (left.first < right.first ? -1 : 1));
  const found: NumberRange[] = [];
  for (const range of sorted) {
    const before = found.at(-1);
    if (before === undefined || range.first > before.last + 1n) found.push(range);
    else if (range.last > before.last) found[found.length - 1] = { ...before, last: range.last };
  }
  return found;
}

function subtract(
  ranges: readonly IpRange[],
  without: readonly IpRange[],
  family: Family,
): readonly NumberRange[] {
  const holes = joined(without, family);
  const found: NumberRange[] = [];
  let at = 0;
  for (const { first, last } of joined(ranges, family)) {
    let next = first;
    // The last hole may reach into the next range.
    for (at = Math.max(0, at - 1); at < holes.length; at++) {
      const hole = holes[at];
      if (hole === undefined || hole.first > last) break;
      if (hole.first > next) found.push({ first: next, last: hole.first - 1n });
      if (hole.last >= next) next = hole.last + 1n;
    }
    if (next <= last) found.push({ first: next, last });
  }
  return found;
}

function needText({ prefix, why }: NeededAddress): string {
  const isSingle = prefix.length === FAMILY_BITS[familyOf(prefix.network)];
  return isSingle ? `contains ${prefix.network}, ${why}` : `overlaps ${formatPrefix(prefix)}, ${why}`;
}
