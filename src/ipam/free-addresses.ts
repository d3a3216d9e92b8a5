import { familyOf, type Ip, ipToNumber, prefixRange, rangeContains } from '../lib/ip.ts';
import type { RestrictedAddresses } from './former-addresses.ts';
import type { Ledger } from './ledger.ts';
import {
  addressAt,
  isDhcp,
  isHostPool,
  lastOffsetIn,
  type Pool,
  type PoolAddress,
  type PoolVip,
  type RangeGroup,
} from './pools.ts';
import { describeProtected } from './protection.ts';
import type { AddressAvailability, ProtectionLookup, Refusal, SuspendedRange } from './types.ts';

/** An address that a Service could get now, after a probe on the network if `isUnprobed`. */
export type FreeAddress = { readonly vip: PoolVip; readonly isUnprobed: boolean };

/** The search for a free address in a pool gives up after skipping this many addresses that are in use on the network. */
export const MAX_BLOCKED_SKIPS = 4_096;
/** The most unusable addresses that lbd's status lists per pool, such as those that another machine uses. */
export const MAX_LISTED_BLOCKED = 64;

type Blocked = { readonly ip: Ip; readonly reason: string };

/**
 * Finds the lowest free address in a pool, or in one entry of its `addresses`. An allocation run never frees addresses, so each
 * search resumes where the last one stopped. The cost depends on the used and blocked addresses below the result, not on the size of
 * the pool.
 */
export class FreeAddresses {
  readonly #ledger: Ledger;
  readonly #availabilityOf: (ip: Ip) => AddressAvailability;
  readonly #searches = new Map<RangeGroup, FreeSearch>();
  readonly #blockedByPool = new Map<Pool, Map<Ip, string>>();
  readonly #restricted: RestrictedAddresses;
  readonly #skippedAsReleased = new Map<Pool, Set<Ip>>();
  readonly #skippedAsRecorded = new Map<Pool, Set<Ip>>();
  readonly #protectionOf: ProtectionLookup;
  readonly #suspended: readonly SuspendedRange[];

  constructor(
    ledger: Ledger,
    availabilityOf: (ip: Ip) => AddressAvailability,
    restricted: RestrictedAddresses,
    protectionOf: ProtectionLookup,
    suspended: readonly SuspendedRange[] = [],
  ) {
    this.#suspended = suspended;
    this.#ledger = ledger;
    this.#availabilityOf = availabilityOf;
    this.#restricted = restricted;
    this.#protectionOf = protectionOf;
  }

  /** Returns the lowest free address in these ranges, for the next Service. Undefined if they are full or their pool uses DHCP. */
  lowest(group: RangeGroup): FreeAddress | undefined {
    const [first] = group;
    if (first === undefined || isDhcp(first.pool)) return undefined;
    // In a pool with `addresses = ["host"]`, all Services share the host's own IP, so that IP is always available.
    if (isHostPool(first.pool)) return { vip: addressAt(first, 0), isUnprobed: false };
    const search = this.#searchFor(isBalanced(group) ? this.#leastUsedEntry(group) : group);
    return search.next(search.cursor);
  }

  /** Returns the next `count` addresses that new Services would get, without using them up. */
  nextFree(group: RangeGroup, count: number): Ip[] {
    const [first] = group;
    if (first === undefined || isDhcp(first.pool) || isHostPool(first.pool)) return [];
    if (!isBalanced(group)) return this.#peekFree(group, count);
    const entries = entriesOf(group).map((entry) => ({
      entry,
      utilization: this.#ledger.utilization(entry),
    }));
    const sorted = entries.toSorted((left, right) => left.utilization - right.utilization);
    const countPerEntry = Math.ceil(count / sorted.length);
    return sorted.slice(0, count).flatMap(({ entry }) => this.#peekFree(entry, countPerEntry));
  }

  #peekFree(group: RangeGroup, count: number): Ip[] {
    const search = this.#searchFor(group);
    const cursor = { ...search.cursor };
    const found: Ip[] = [];
    while (found.length < count) {
      const candidate = search.next(cursor);
      if (candidate === undefined) break;
      found.push(candidate.vip.ip);
      cursor.offset += 1;
    }
    return found;
  }

  /** Returns the least used entry of the pool's `addresses` that still has a free address. */
  #leastUsedEntry(group: RangeGroup): RangeGroup {
    let least: { readonly entry: RangeGroup; readonly utilization: number } | undefined;
    for (const entry of entriesOf(group)) {
      const utilization = this.#ledger.utilization(entry);
      if (least !== undefined && utilization >= least.utilization) continue;
      const search = this.#searchFor(entry);
      if (search.next(search.cursor) !== undefined) least = { entry, utilization };
    }
    return least?.entry ?? group;
  }

  /** Returns the addresses that are reserved for Services and not yet assigned. */
  reserved(pool: Pool): Ip[] {
    return pool.reserved.filter((vip) => !this.#ledger.has(vip)).map(({ ip }) => ip);
  }

  /** Whether `keep_released` or an external IPAM record holds back this free address. Adds such an address to the pool's statistics. */
  isRestricted(vip: PoolVip): boolean {
    const isRecorded = this.#restricted.isRecorded(vip);
    if (!isRecorded && this.#restricted.keepReleasedReason(vip, undefined) === undefined) return false;
    const { pool } = vip.range;
    const skipped = isRecorded ? this.#skippedAsRecorded : this.#skippedAsReleased;
    const existing = skipped.get(pool);
    if (existing === undefined) skipped.set(pool, new Set([vip.ip]));
    else existing.add(vip.ip);
    return true;
  }

  /** How many addresses of the pool were skipped in this run because external IPAM has a record of them. */
  externalIpamCount(pool: Pool): number {
    return this.#skippedAsRecorded.get(pool)?.size ?? 0;
  }

  /** How many recently released addresses (`keep_released`) of the pool were skipped in this run. Complete only for a full pool. */
  keepReleasedCount(pool: Pool): number {
    return this.#skippedAsReleased.get(pool)?.size ?? 0;
  }

  /** Returns why no Service may get this address for now, if it is suspended. */
  suspensionOf({ ip, range }: PoolVip): Refusal | undefined {
    return toRefusal(range.pool, this.#suspendedRangeOf(ip));
  }

  /** Returns why no Service may get some addresses of these ranges for now, if any is suspended. */
  suspensionIn(group: RangeGroup): Refusal | undefined {
    const [first] = group;
    if (first === undefined) return undefined;
    const overlapsGroup = ({ range }: SuspendedRange): boolean => {
      if (familyOf(range.first) !== first.family) return false;
      const [from, to] = [ipToNumber(range.first), ipToNumber(range.last)];
      return group.some((each) => each.first <= to && from <= each.last);
    };
    return toRefusal(first.pool, this.#suspended.find(overlapsGroup));
  }

  #suspendedRangeOf(ip: Ip): SuspendedRange | undefined {
    return this.#suspended.find(({ range }) => rangeContains(range, ip));
  }

  /** Returns the offset at which the suspended range or protected prefix around `ip` ends. Undefined if `ip` is in neither. */
  protectedUpTo({ ip, range }: PoolVip): number | undefined {
    const suspended = this.#suspendedRangeOf(ip);
    if (suspended !== undefined) return lastOffsetIn(range, suspended.range);
    const protection = this.#protectionOf(ip);
    if (protection === undefined) return undefined;
    this.#recordBlocked(range.pool, ip, describeProtected(ip, protection));
    return lastOffsetIn(range, prefixRange(protection.prefix));
  }

  /** Checks that the address is valid and unused on the network. If not, adds it to the blocked addresses that lbd's status shows. */
  check({ ip, range, unusable }: PoolAddress): AddressAvailability {
    const availability: AddressAvailability =
      unusable === undefined ? this.#availabilityOf(ip) : { kind: 'blocked', reason: unusable };
    if (availability.kind === 'blocked') this.#recordBlocked(range.pool, ip, availability.reason);
    return availability;
  }

  /** Returns the pool's addresses that were skipped as in use on the network, invalid or protected, in the order found. */
  blocked(pool: Pool): readonly Blocked[] {
    return [...(this.#blockedByPool.get(pool) ?? [])].map(([ip, reason]) => ({ ip, reason }));
  }

  firstBlocked(pool: Pool): Blocked | undefined {
    const first = this.#blockedByPool.get(pool)?.entries().next();
    return first === undefined || first.done ? undefined : { ip: first.value[0], reason: first.value[1] };
  }

  /** Whether the search for a free address in the pool gave up, after `MAX_BLOCKED_SKIPS` addresses that are in use on the network. */
  hasSearchGivenUp(pool: Pool): boolean {
    return this.#searches
      .entries()
      .some(([group, { cursor }]) => group[0]?.pool === pool && cursor.blocked >= MAX_BLOCKED_SKIPS);
  }

  #recordBlocked(pool: Pool, ip: Ip, reason: string): void {
    const existing = this.#blockedByPool.get(pool);
    if (existing === undefined) this.#blockedByPool.set(pool, new Map([[ip, reason]]));
    else if (existing.size < MAX_LISTED_BLOCKED) existing.set(ip, reason);
  }

  #searchFor(group: RangeGroup): FreeSearch {
    const existing = this.#searches.get(group);
    if (existing !== undefined) return existing;
    const created = new FreeSearch(group, this.#ledger, this);
    this.#searches.set(group, created);
    return created;
  }
}

function toRefusal({ name }: Pool, suspended: SuspendedRange | undefined): Refusal | undefined {
  return suspended && { code: 'pool-suspended', reason: `pool "${name}" is suspended: ${suspended.reason}` };
}

/** Whether these ranges are a whole pool with `order = "balanced"`, which takes each VIP from its least used entry. */
function isBalanced(group: RangeGroup): boolean {
  const [first] = group;
  return first?.pool.rules?.order === 'balanced' && group === first.pool.ranges[first.family];
}

function entriesOf([first]: RangeGroup): readonly RangeGroup[] {
  return first === undefined ? [] : first.pool.entries[first.family];
}

type AddressChecks = Pick<FreeAddresses, 'check' | 'isRestricted' | 'protectedUpTo'>;

type SearchCursor = { range: number; offset: number; blocked: number };

class FreeSearch {
  readonly cursor: SearchCursor = { range: 0, offset: 0, blocked: 0 };
  readonly #ranges: RangeGroup;
  readonly #ledger: Ledger;
  readonly #checks: AddressChecks;

  constructor(ranges: RangeGroup, ledger: Ledger, check: AddressChecks) {
    this.#ranges = ranges;
    this.#ledger = ledger;
    this.#checks = check;
  }

  /** Advances `cursor` to the next usable free address and returns that address. */
  next(cursor: SearchCursor): FreeAddress | undefined {
    for (; cursor.range < this.#ranges.length; cursor.range += 1, cursor.offset = 0) {
      const range = this.#ranges[cursor.range];
      if (range === undefined) return undefined;
      for (; cursor.offset < range.count; cursor.offset += 1) {
        cursor.offset = this.#ledger.nextFree(range, cursor.offset);
        if (cursor.offset >= range.count) break;
        const address = addressAt(range, cursor.offset);
        if (address.isWithheld || this.#ledger.has(address) || this.#checks.isRestricted(address)) continue;
        const protectedUpTo = this.#checks.protectedUpTo(address);
        if (protectedUpTo !== undefined) {
          cursor.offset = protectedUpTo;
          continue;
        }
        if (cursor.blocked >= MAX_BLOCKED_SKIPS) return undefined;
        const availability = this.#checks.check(address);
        if (availability.kind !== 'blocked')
          return { vip: address, isUnprobed: availability.kind === 'unknown' };
        cursor.blocked += 1;
      }
    }
    return undefined;
  }
}
