import type { Ip } from '../lib/ip.ts';
import type { Claimant } from './claimant.ts';
import { isInPool, type PoolPlace, type PoolPosition, type Pools, type Range } from './pools.ts';

/**
 * Maps VIPs to Services, fast enough to rebuild in each run. The low addresses of each range, which are assigned first, are slots in
 * an array, and the rest are in a map. An array grows only while it is dense, so memory follows usage, not pool size.
 */
export class Holders {
  /** A slot holds an index into this list plus 1, or 0 if the address is free. */
  readonly #claimants: Claimant[] = [];
  readonly #slots: Int32Array[];
  readonly #used: number[];
  readonly #elsewhere = new Map<Ip, Claimant>();

  constructor(pools: Pools) {
    this.#slots = pools.ranges.map(() => NO_SLOTS);
    this.#used = pools.ranges.map(() => 0);
  }

  get(place: PoolPosition): Claimant | undefined {
    const slot = place.range === undefined ? undefined : this.#slots[place.range.index]?.[place.offset];
    if (slot !== undefined && slot > 0) return this.#claimants[slot - 1];
    return this.#elsewhere.size === 0 ? undefined : this.#elsewhere.get(place.ip);
  }

  /** Returns every Service that has a VIP, possibly more than once. */
  claimants(): Iterable<Claimant> {
    return [...this.#claimants, ...this.#elsewhere.values()];
  }

  /** Assigns the address to `claimant`, replacing any previous holder. */
  set(place: PoolPosition, claimant: Claimant): void {
    const slots = isInPool(place) ? this.#slotsReaching(place) : undefined;
    if (!isInPool(place) || slots === undefined) {
      this.#elsewhere.set(place.ip, claimant);
      return;
    }
    slots[place.offset] = this.#claimants.push(claimant);
    this.#used[place.range.index] = (this.#used[place.range.index] ?? 0) + 1;
    if (this.#elsewhere.size > 0) this.#elsewhere.delete(place.ip);
  }

  /** Returns the first offset at or after `from` whose slot is free. The overflow map may still have that address. */
  nextFree(range: Range, from: number): number {
    const slots = this.#slots[range.index] ?? NO_SLOTS;
    let offset = from;
    while (offset < slots.length && slots[offset] !== 0) offset += 1;
    return offset;
  }

  #slotsReaching(place: PoolPlace): Int32Array | undefined {
    const index = place.range.index;
    const slots = this.#slots[index] ?? NO_SLOTS;
    if (place.offset < slots.length) return slots;
    if (place.offset >= SLOTS_AT_FIRST + SLOTS_PER_USED * (this.#used[index] ?? 0)) return undefined;
    const length = Math.max(SLOTS_AT_FIRST, 2 ** Math.ceil(Math.log2(place.offset + 1)));
    const grown = new Int32Array(Math.min(length, place.range.count));
    grown.set(slots);
    this.#slots[index] = grown;
    return grown;
  }
}

const NO_SLOTS = new Int32Array(0);
const SLOTS_AT_FIRST = 1_024;
const SLOTS_PER_USED = 4;
