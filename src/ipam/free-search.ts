import type { Ip } from '../lib/ip.ts';
import type { Ledger } from './ledger.ts';
import { addressAt, type PoolAddress, type PoolVip, type RangeGroup } from './pools.ts';
import { type LastUse, type ReleasedAddress, ReleasedQueue } from './released-addresses.ts';
import type { AddressAvailability } from './types.ts';

/** An address that a Service could get now, after a probe on the network if `isUnprobed`. */
export type FreeAddress = {
  readonly vip: PoolVip;
  readonly isUnprobed: boolean;
  /** Set if lbd remembers a Service that had the address. */
  readonly lastUse?: LastUse;
  /** Set if that Service released it less than `RECENT_RELEASE_MS` ago. */
  readonly recentUse?: LastUse;
};

/** The search for a free address in a pool gives up after skipping this many addresses that are in use on the network. */
export const MAX_BLOCKED_SKIPS = 4_096;

export type AddressChecks = {
  check(address: PoolAddress): AddressAvailability;
  isRestricted(vip: PoolVip): boolean;
  protectedUpTo(vip: PoolVip): number | undefined;
  lastUseOf(ip: Ip): LastUse | undefined;
  isRecent(lastUse: LastUse): boolean;
};

type SearchCursor = {
  range: number;
  offset: number;
  blocked: number;
  /** The released addresses below the cursor, ascending. */
  readonly released: ReleasedAddress[];
};

/**
 * Finds the next address in some ranges: the lowest unused one, else a released one (released-addresses.ts). An allocation run never
 * frees addresses, so each search resumes where the last one stopped. The cost depends on the used, released and blocked addresses
 * below the result, not on the size of the ranges.
 */
export class FreeSearch {
  readonly #cursor: SearchCursor = { range: 0, offset: 0, blocked: 0, released: [] };
  /** Set once no unused address is left. */
  #released: ReleasedQueue | undefined;
  readonly #ranges: RangeGroup;
  readonly #ledger: Ledger;
  readonly #checks: AddressChecks;

  constructor(ranges: RangeGroup, ledger: Ledger, checks: AddressChecks) {
    this.#ranges = ranges;
    this.#ledger = ledger;
    this.#checks = checks;
  }

  get hasGivenUp(): boolean {
    return this.#cursor.blocked >= MAX_BLOCKED_SKIPS;
  }

  /** Returns the address for the next Service of the namespace. */
  next(namespace: string): FreeAddress | undefined {
    const unused = this.#nextUnused(this.#cursor);
    if (unused !== undefined) return unused;
    this.#released ??= new ReleasedQueue(this.#cursor.released);
    const ifFree = (address: ReleasedAddress) => this.#ifFree(address);
    const oldest = this.#released.oldest(ifFree);
    return oldest?.recentUse === undefined ? oldest : (this.#released.oldest(ifFree, namespace) ?? oldest);
  }

  /** Returns the next `count` addresses for a namespace that has released none, without using them up. */
  peek(count: number): FreeAddress[] {
    const cursor = { ...this.#cursor, released: [...this.#cursor.released] };
    const found: FreeAddress[] = [];
    while (found.length < count) {
      const unused = this.#nextUnused(cursor);
      if (unused === undefined) break;
      found.push(unused);
      cursor.offset += 1;
    }
    if (found.length === count) return found;
    new ReleasedQueue(cursor.released).oldest((address) => {
      const free = this.#ifFree(address);
      if (free !== undefined) found.push(free);
      return found.length === count ? found : undefined;
    });
    return found;
  }

  #ifFree({ vip, lastUse }: ReleasedAddress): FreeAddress | undefined {
    if (this.#ledger.has(vip)) return undefined;
    const { kind } = this.#checks.check(vip);
    if (kind === 'blocked') return undefined;
    const free = { vip, isUnprobed: kind === 'unknown', lastUse };
    return this.#checks.isRecent(lastUse) ? { ...free, recentUse: lastUse } : free;
  }

  /** Advances `cursor` to the next usable address that no Service is known to have had, and returns that address. */
  #nextUnused(cursor: SearchCursor): FreeAddress | undefined {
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
        const lastUse = this.#checks.lastUseOf(address.ip);
        if (lastUse !== undefined) {
          cursor.released.push({ vip: address, lastUse });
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
