import { familyOf, type Ip, ipToNumber, prefixRange, rangeContains } from '../lib/ip.ts';
import type { Instant } from '../lib/time.ts';
import type { FormerLookup, RestrictedAddresses } from './former-addresses.ts';
import { type AddressChecks, type FreeAddress, FreeSearch } from './free-search.ts';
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
import { byReleaseTime, type LastUse, RECENT_RELEASE_MS } from './released-addresses.ts';
import type { AddressAvailability, ProtectionLookup, Refusal, SuspendedRange } from './types.ts';

/** The most unusable addresses that lbd's status lists per pool, such as those that another machine uses. */
export const MAX_LISTED_BLOCKED = 64;

type Blocked = { readonly ip: Ip; readonly reason: string };

type AddressHistory = { readonly former: FormerLookup; readonly now: Instant };

/** Finds the next free address in a pool, or in one entry of its `addresses`, and records which addresses it had to skip. */
export class FreeAddresses implements AddressChecks {
  readonly #ledger: Ledger;
  readonly #availabilityOf: (ip: Ip) => AddressAvailability;
  readonly #searches = new Map<RangeGroup, FreeSearch>();
  readonly #blockedByPool = new Map<Pool, Map<Ip, string>>();
  readonly #restricted: RestrictedAddresses;
  readonly #skippedAsReleased = new Map<Pool, Set<Ip>>();
  readonly #skippedAsRecorded = new Map<Pool, Set<Ip>>();
  readonly #protectionOf: ProtectionLookup;
  readonly #history: AddressHistory;
  readonly #suspended: readonly SuspendedRange[];

  constructor(
    ledger: Ledger,
    availabilityOf: (ip: Ip) => AddressAvailability,
    restricted: RestrictedAddresses,
    protectionOf: ProtectionLookup,
    history: AddressHistory,
    suspended: readonly SuspendedRange[] = [],
  ) {
    this.#history = history;
    this.#suspended = suspended;
    this.#ledger = ledger;
    this.#availabilityOf = availabilityOf;
    this.#restricted = restricted;
    this.#protectionOf = protectionOf;
  }

  /** Returns the address in these ranges for the next Service of the namespace. Undefined if they are full or their pool uses DHCP. */
  next(group: RangeGroup, namespace: string): FreeAddress | undefined {
    const [first] = group;
    if (first === undefined || isDhcp(first.pool)) return undefined;
    // In a pool with `addresses = ["host"]`, all Services share the host's own IP, so that IP is always available.
    if (isHostPool(first.pool)) return { vip: addressAt(first, 0), isUnprobed: false };
    return this.#searchFor(isBalanced(group) ? this.#leastUsedEntry(group, namespace) : group).next(
      namespace,
    );
  }

  /** Returns the next `count` addresses that new Services would get, without using them up. */
  nextFree(group: RangeGroup, count: number): Ip[] {
    const [first] = group;
    if (first === undefined || isDhcp(first.pool) || isHostPool(first.pool)) return [];
    const found = isBalanced(group) ? this.#peekEntries(group, count) : this.#searchFor(group).peek(count);
    return found.map(({ vip }) => vip.ip);
  }

  #peekEntries(group: RangeGroup, count: number): FreeAddress[] {
    const entries = entriesOf(group).map((entry) => ({
      entry,
      utilization: this.#ledger.utilization(entry),
    }));
    const sorted = entries.toSorted((left, right) => left.utilization - right.utilization);
    const countPerEntry = Math.ceil(count / sorted.length);
    return sorted
      .slice(0, count)
      .flatMap(({ entry }) => this.#searchFor(entry).peek(countPerEntry))
      .sort(({ recentUse: left }, { recentUse: right }) =>
        left && right ? byReleaseTime(left, right) : Number(left !== undefined) - Number(right !== undefined),
      );
  }

  /** Returns the least used entry of the pool's `addresses` with a free address that was not released recently, or else the whole pool. */
  #leastUsedEntry(group: RangeGroup, namespace: string): RangeGroup {
    let least: { readonly entry: RangeGroup; readonly utilization: number } | undefined;
    for (const entry of entriesOf(group)) {
      const utilization = this.#ledger.utilization(entry);
      if (least !== undefined && utilization >= least.utilization) continue;
      const free = this.#searchFor(entry).next(namespace);
      if (free !== undefined && free.recentUse === undefined) least = { entry, utilization };
    }
    return least?.entry ?? group;
  }

  lastUseOf(ip: Ip): LastUse | undefined {
    return this.#history.former.lastUseOf?.(ip);
  }

  isRecent({ releasedAt }: LastUse): boolean {
    return this.#history.now - releasedAt < RECENT_RELEASE_MS;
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
    return this.#searches.entries().some(([group, search]) => group[0]?.pool === pool && search.hasGivenUp);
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
