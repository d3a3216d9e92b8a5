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

/** An address that a Service could get now. `isUnprobed`: probe it on the network first. */
export type Candidate = { readonly place: PoolPlace; readonly isUnprobed: boolean };

/** Blocked addresses skipped in one pool and family. Overflow: the search ends, and the refusal says so. */
export const BLOCKED_TRIES = 4_096;
/** Blocked addresses listed per pool. Overflow: further ones are skipped but not listed. */
export const BLOCKED_LISTED = 64;

type Blocked = { readonly ip: Ip; readonly reason: string };

/**
 * Finds the lowest free address of each pool and family, or of an entry of a pool. Addresses are only taken during a run, never
 * freed, so each search continues where the last one ended. Its cost depends on the used and blocked addresses below the
 * result, not on the size of the pool.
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

  /** The address that the next Service gets from the section. Undefined when a DHCP server chooses it. */
  lowest(section: Section): Candidate | undefined {
    const [first] = section;
    if (first === undefined || isDhcp(first.pool)) return undefined;
    // All its Services share it.
    if (isOfHost(first.pool)) return { place: memberAt(first, 0), isUnprobed: false };
    const search = this.#search(isBalanced(section) ? this.#leastUsed(section) : section);
    return search.next(search.position);
  }

  /** The next `count` addresses that future Services would get. */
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

  /** The entry of which the smallest part is used, among those with a free address. */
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

  /** Addresses reserved for Services that do not have them yet. */
  reserved(pool: Pool): Ip[] {
    return pool.reserved.filter((place) => !this.#ledger.has(place)).map(({ ip }) => ip);
  }

  /** Whether the free address is kept for the Service that had it last, or recorded in an outside register. */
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

  /** How many addresses the searches skipped because an outside register has them. Counted like `keptCount()`. */
  recordedCount(pool: Pool): number {
    return this.#skippedAsRecorded.get(pool)?.size ?? 0;
  }

  /** How many kept addresses the searches skipped. These are all of the pool, if it has no other free address. */
  keptCount(pool: Pool): number {
    return this.#skippedAsKept.get(pool)?.size ?? 0;
  }

  /** The offset of the last address that is needed together with this one; undefined when nobody needs it. */
  neededUpTo({ ip, range }: PoolPlace): number | undefined {
    const needed = this.#needOf(ip);
    if (needed === undefined) return undefined;
    this.#list(range.pool, ip, describeNeed(ip, needed));
    return lastOffsetIn(range, needed.prefix);
  }

  /** Whether an address is usable, and why not: a rule, a probe's result or this host. */
  judge({ ip, range, unusable }: Member): AddressAvailability {
    const verdict: AddressAvailability =
      unusable === undefined ? this.#verdict(ip) : { kind: 'blocked', reason: unusable };
    if (verdict.kind === 'blocked') this.#list(range.pool, ip, verdict.reason);
    return verdict;
  }

  /** Skipped addresses, in the order in which the searches met them. */
  blocked(pool: Pool): readonly Blocked[] {
    return [...(this.#blocked.get(pool) ?? [])].map(([ip, reason]) => ({ ip, reason }));
  }

  /** The first skipped address of the pool, as an example for a message. */
  firstBlocked(pool: Pool): Blocked | undefined {
    const first = this.#blocked.get(pool)?.entries().next();
    return first === undefined || first.done ? undefined : { ip: first.value[0], reason: first.value[1] };
  }

  /** Whether a search ended because too many addresses in a row of the pool were blocked. */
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

/** `192.0.2.1 is a name server in /etc/resolv.conf`, or `10.96.0.7 is in 10.96.0.0/12, the range of clusterIPs`. */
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

  /** Moves `position` up to the first usable free address and returns it. */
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
