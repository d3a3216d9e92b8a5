import { FAMILY_BITS, familyOf, formatPrefix, type Ip } from '../lib/ip.ts';
import type { KeptAddresses } from './former-addresses.ts';
import type { Ledger } from './ledger.ts';
import {
  isDhcp,
  isOfHost,
  lastOffsetIn,
  type Member,
  memberAt,
  type Pool,
  type PoolPlace,
  type Section,
} from './pools.ts';
import type { AddressAvailability, NeededAddress, NeedLookup } from './types.ts';

/** An address that a Service could get now, after a probe on the network if `isUnprobed`. */
export type Candidate = { readonly place: PoolPlace; readonly isUnprobed: boolean };

/** A search in one pool and family gives up after skipping this many addresses that are in use on the network. */
export const BLOCKED_TRIES = 4_096;
/** Per pool. Further blocked addresses are skipped, but not shown in the status. */
export const BLOCKED_LISTED = 64;

type Blocked = { readonly ip: Ip; readonly reason: string };

/**
 * Finds the lowest free address in a pool section. A run never frees addresses, so each search resumes where the last one stopped.
 * The cost depends on the used and blocked addresses below the result, not on the size of the pool.
 */
export class FreeAddresses {
  readonly #ledger: Ledger;
  readonly #verdict: (ip: Ip) => AddressAvailability;
  readonly #searches = new Map<Section, Search>();
  readonly #blocked = new Map<Pool, Map<Ip, string>>();
  readonly #kept: KeptAddresses;
  readonly #skippedAsKept = new Map<Pool, Set<Ip>>();
  readonly #skippedAsRecorded = new Map<Pool, Set<Ip>>();
  readonly #needOf: NeedLookup;

  constructor(
    ledger: Ledger,
    verdict: (ip: Ip) => AddressAvailability,
    kept: KeptAddresses,
    needOf: NeedLookup,
  ) {
    this.#ledger = ledger;
    this.#verdict = verdict;
    this.#kept = kept;
    this.#needOf = needOf;
  }

  /** Returns the address that the next Service gets from the section. Undefined if the section is full or uses DHCP. */
  lowest(section: Section): Candidate | undefined {
    const [first] = section;
    if (first === undefined || isDhcp(first.pool)) return undefined;
    // All Services of a host pool share the host's IP, so it is never used up.
    if (isOfHost(first.pool)) return { place: memberAt(first, 0), isUnprobed: false };
    const search = this.#search(isBalanced(section) ? this.#leastUsed(section) : section);
    return search.next(search.position);
  }

  /** Returns the next `count` addresses that new Services would get, without using them up. */
  ahead(section: Section, count: number): Ip[] {
    const [first] = section;
    if (first === undefined || isDhcp(first.pool) || isOfHost(first.pool)) return [];
    if (!isBalanced(section)) return this.#nextOf(section, count);
    const entries = entriesOf(section).map((entry) => ({ entry, part: this.#ledger.usedPart(entry) }));
    const sorted = entries.toSorted((left, right) => left.part - right.part);
    const ofEach = Math.ceil(count / sorted.length);
    return sorted.slice(0, count).flatMap(({ entry }) => this.#nextOf(entry, ofEach));
  }

  #nextOf(section: Section, count: number): Ip[] {
    const search = this.#search(section);
    const position = { ...search.position };
    const found: Ip[] = [];
    while (found.length < count) {
      const candidate = search.next(position);
      if (candidate === undefined) break;
      found.push(candidate.place.ip);
      position.offset += 1;
    }
    return found;
  }

  /** Returns the pool entry with the lowest utilisation that still has a free address. */
  #leastUsed(section: Section): Section {
    let least: { readonly entry: Section; readonly part: number } | undefined;
    for (const entry of entriesOf(section)) {
      const part = this.#ledger.usedPart(entry);
      if (least !== undefined && part >= least.part) continue;
      const search = this.#search(entry);
      if (search.next(search.position) !== undefined) least = { entry, part };
    }
    return least?.entry ?? section;
  }

  /** Returns the addresses that are reserved for Services and not yet assigned. */
  reserved(pool: Pool): Ip[] {
    return pool.reserved.filter((place) => !this.#ledger.has(place)).map(({ ip }) => ip);
  }

  /** Whether `keep_released` or an external IPAM record withholds the free address. Counts the address if so. */
  isKept(place: PoolPlace): boolean {
    const isRecorded = this.#kept.isRecorded(place);
    if (!isRecorded && this.#kept.reason(place, undefined) === undefined) return false;
    const { pool } = place.range;
    const skipped = isRecorded ? this.#skippedAsRecorded : this.#skippedAsKept;
    const known = skipped.get(pool);
    if (known === undefined) skipped.set(pool, new Set([place.ip]));
    else known.add(place.ip);
    return true;
  }

  /** How many addresses the searches skipped because external IPAM has a record of them. */
  recordedCount(pool: Pool): number {
    return this.#skippedAsRecorded.get(pool)?.size ?? 0;
  }

  /** How many addresses the searches skipped for `keep_released`. The count is complete only if the pool is exhausted. */
  keptCount(pool: Pool): number {
    return this.#skippedAsKept.get(pool)?.size ?? 0;
  }

  /** If the address is protected, returns the last offset of the protected prefix, so that a search can skip all of it. */
  neededUpTo({ ip, range }: PoolPlace): number | undefined {
    const needed = this.#needOf(ip);
    if (needed === undefined) return undefined;
    this.#list(range.pool, ip, describeNeed(ip, needed));
    return lastOffsetIn(range, needed.prefix);
  }

  /** Checks that the address is valid and unused on the network, and lists it as blocked otherwise. */
  judge({ ip, range, unusable }: Member): AddressAvailability {
    const verdict: AddressAvailability =
      unusable === undefined ? this.#verdict(ip) : { kind: 'blocked', reason: unusable };
    if (verdict.kind === 'blocked') this.#list(range.pool, ip, verdict.reason);
    return verdict;
  }

  /** Returns the blocked addresses, in the order in which the searches skipped them. */
  blocked(pool: Pool): readonly Blocked[] {
    return [...(this.#blocked.get(pool) ?? [])].map(([ip, reason]) => ({ ip, reason }));
  }

  /** Returns the first blocked address of the pool, as an example for a message. */
  firstBlocked(pool: Pool): Blocked | undefined {
    const first = this.#blocked.get(pool)?.entries().next();
    return first === undefined || first.done ? undefined : { ip: first.value[0], reason: first.value[1] };
  }

  /** Whether a search in the pool stopped at `MAX_BLOCKED_SKIPS`. */
  gaveUp(pool: Pool): boolean {
    return this.#searches
      .entries()
      .some(([section, { position }]) => section[0]?.pool === pool && position.blocked >= BLOCKED_TRIES);
  }

  #list(pool: Pool, ip: Ip, reason: string): void {
    const known = this.#blocked.get(pool);
    if (known === undefined) this.#blocked.set(pool, new Map([[ip, reason]]));
    else if (known.size < BLOCKED_LISTED) known.set(ip, reason);
  }

  #search(section: Section): Search {
    const known = this.#searches.get(section);
    if (known !== undefined) return known;
    const created = new Search(section, this.#ledger, this);
    this.#searches.set(section, created);
    return created;
  }
}

/** Describes a protected address, for example `10.96.0.7 is in 10.96.0.0/12, the range of clusterIPs`. */
export function describeNeed(ip: Ip, { prefix, why }: NeededAddress): string {
  const isAlone = prefix.length === FAMILY_BITS[familyOf(prefix.network)];
  return isAlone ? `${ip} is ${why}` : `${ip} is in ${formatPrefix(prefix)}, ${why}`;
}

/** Whether the section is a whole pool with `order = "balanced"`. */
function isBalanced(section: Section): boolean {
  const [first] = section;
  return first?.pool.rules?.order === 'balanced' && section === first.pool.ranges[first.family];
}

function entriesOf([first]: Section): readonly Section[] {
  return first === undefined ? [] : first.pool.entries[first.family];
}

type Judge = Pick<FreeAddresses, 'judge' | 'isKept' | 'neededUpTo'>;

type Position = { range: number; offset: number; blocked: number };

class Search {
  readonly position: Position = { range: 0, offset: 0, blocked: 0 };
  readonly #ranges: Section;
  readonly #ledger: Ledger;
  readonly #judge: Judge;

  constructor(ranges: Section, ledger: Ledger, judge: Judge) {
    this.#ranges = ranges;
    this.#ledger = ledger;
    this.#judge = judge;
  }

  /** Advances `cursor` to the next usable free address and returns that address. */
  next(position: Position): Candidate | undefined {
    for (; position.range < this.#ranges.length; position.range += 1, position.offset = 0) {
      const range = this.#ranges[position.range];
      if (range === undefined) return undefined;
      for (; position.offset < range.count; position.offset += 1) {
        position.offset = this.#ledger.nextFree(range, position.offset);
        if (position.offset >= range.count) break;
        const member = memberAt(range, position.offset);
        if (member.isWithheld || this.#ledger.has(member) || this.#judge.isKept(member)) continue;
        const neededUpTo = this.#judge.neededUpTo(member);
        if (neededUpTo !== undefined) {
          position.offset = neededUpTo;
          continue;
        }
        if (position.blocked >= BLOCKED_TRIES) return undefined;
        const verdict = this.#judge.judge(member);
        if (verdict.kind !== 'blocked') return { place: member, isUnprobed: verdict.kind === 'unknown' };
        position.blocked += 1;
      }
    }
    return undefined;
  }
}
