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
  type Prefix,
  prefixesOverlap,
  prefixRange,
  specialRoleIn,
} from '../../lib/ip.ts';
import { findRange, type NumberRange } from '../../lib/number-ranges.ts';

/**
 * Finds the parts of an aggregate that are safe to advertise. Routers send all traffic for an advertised prefix to the hosts, which
 * drop whatever is not for a VIP. So a prefix must not cover another machine: it must lie within pools and contain no protected
 * address. Excluded addresses count as part of the pool: an operator who lists a whole aggregate wants one route, and many routers
 * reject longer prefixes.
 */

/**
 * A part has at least 64 addresses, because the kernel reserves its first and last address, as in a subnet. The remaining VIPs get
 * host routes: at most 63 on each side of a part.
 */
const PART_BITS_MIN = 6;

/** The result of `faultOf()` if the aggregate contains no protected address. */
export const IN_NO_POOL = 'contains addresses that are not in any pool';

export class AggregateParts {
  readonly #needed: readonly NeededAddress[];
  /** The pool ranges without the protected addresses, ascending and merged. No other machine uses these addresses. */
  readonly #ours: Readonly<Record<Family, readonly NumberRange[]>>;
  /** Cache of `faultOf()`, by aggregate. */
  readonly #faults = new Map<string, string>();
  /** The first and last address of each candidate part, and whether a Service was using that address. */
  readonly #ends = new Map<Ip, boolean>();
  #taken: ReadonlySet<Ip> = new Set();

  constructor(pools: readonly PoolConfig[] = [], needed: readonly NeededAddress[] = []) {
    this.#needed = needed;
    const pooled = pools.flatMap(({ ranges }) => ranges);
    const without = needed.map(({ prefix }) => prefixRange(prefix));
    this.#ours = { v4: subtract(pooled, without, 'v4'), v6: subtract(pooled, without, 'v6') };
  }

  /** Sets the VIPs that Services use. Returns whether the parts may have changed. */
  update(taken: ReadonlySet<Ip>): boolean {
    this.#taken = taken;
    const isChanged = this.#ends.entries().some(([ip, was]) => taken.has(ip) !== was);
    if (isChanged) this.#ends.clear();
    return isChanged;
  }

  /** The whole aggregate if it is safe to advertise, or else its largest safe part that contains `ip`; undefined if there is none. */
  partOf(ip: Ip, aggregate: Prefix): Prefix | undefined {
    const family = familyOf(ip);
    const value = ipToNumber(ip);
    const around = findRange(this.#ours[family], value);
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

  /** Why an aggregate must not be advertised whole. Call only if `partOf()` did not return the aggregate. */
  faultOf(aggregate: Prefix): string {
    const key = formatPrefix(aggregate);
    const known = this.#faults.get(key);
    if (known !== undefined) return known;
    const need = this.#needed.find(({ prefix }) => prefixesOverlap(prefix, aggregate));
    const fault = need === undefined ? IN_NO_POOL : needText(need);
    this.#faults.set(key, fault);
    return fault;
  }

  /** Whether no other machine can use the aggregate's first or last address: it is in the pool, or reserved and adjacent to the pool. */
  #isOurs(end: bigint, around: NumberRange, aggregate: Prefix): boolean {
    if (end >= around.first && end <= around.last) return true;
    if (end !== around.first - 1n && end !== around.last + 1n) return false;
    const ip = ipFromNumber(familyOf(aggregate.network), end);
    return (
      specialRoleIn(aggregate, ip) !== undefined && !this.#needed.some(({ prefix }) => prefix.network === ip)
    );
  }

  /** Whether advertising `part` would turn a Service's VIP into a reserved address. */
  #isLost(part: Prefix, end: Ip): boolean {
    if (specialRoleIn(part, end) === undefined) return false;
    const isTaken = this.#taken.has(end);
    this.#ends.set(end, isTaken);
    return isTaken;
  }
}

function toNumbers({ first, last }: IpRange): NumberRange {
  return { first: ipToNumber(first), last: ipToNumber(last) };
}

/** The ranges of one family in ascending order, with overlapping and adjacent ranges merged. */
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
