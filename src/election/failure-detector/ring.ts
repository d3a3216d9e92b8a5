import type { Random } from '../../lib/prng.ts';
import type { Instant } from '../../lib/time.ts';
import type { Endpoint, MemberName, SegmentKey } from '../types.ts';

/**
 * Orders a segment's members in a ring, by a hash of segment and name. Each member monitors its two neighbours. All hosts compute the
 * same order, so monitoring is mutual. Adding and removing a member uses a binary search.
 */

/** What the ring needs from a member's SWIM record. */
export type RingNews = {
  readonly name: MemberName;
  /** The member's endpoint on this segment. */
  readonly to: Endpoint;
  /** The member's endpoint for all other gossip. */
  readonly gossip: Endpoint;
  readonly incarnation: number;
  /** The member is alive and not suspect. */
  readonly alive: boolean;
  /** Kernel lifetime of the member's VIPs; 0 is permanent. */
  readonly lifetimeMs: number;
};

export type RingMember = RingNews & {
  readonly place: number;
  /** This host has declared the member failed. Stays true when it is no longer a neighbour. */
  silent: boolean;
  /** When the member was last seen on this segment, directly or through a relay. */
  heardAt: Instant | undefined;
};

/** How many suspect or failed neighbours are still monitored on each side. */
const PASSED_LIMIT = 2;
export const NEIGHBOUR_LIMIT = 2 * (PASSED_LIMIT + 1);

export class Ring {
  readonly #segment: SegmentKey;
  readonly #self: { readonly name: MemberName; readonly place: number };
  readonly #members = new Map<MemberName, RingMember>();
  /** All members except this host, in ring order. */
  readonly #order: RingMember[] = [];

  constructor(segment: SegmentKey, self: MemberName) {
    this.#segment = segment;
    this.#self = { name: self, place: placeOf(segment, self) };
  }

  get size(): number {
    return this.#order.length;
  }

  get(name: MemberName): RingMember | undefined {
    return this.#members.get(name);
  }

  /** Adds or updates a member; one with a new address counts as new. Returns whether the neighbours may have changed. */
  put(news: RingNews): boolean {
    const { name, to, alive } = news;
    const known = this.#members.get(name);
    if (known?.to.ip === to.ip && known.to.port === to.port) {
      const changed = known.alive !== alive;
      Object.assign(known, news);
      return changed;
    }
    this.remove(name);
    const member: RingMember = {
      ...news,
      place: placeOf(this.#segment, name),
      silent: false,
      heardAt: undefined,
    };
    this.#members.set(name, member);
    this.#order.splice(this.#indexOf(member), 0, member);
    return true;
  }

  remove(name: MemberName): boolean {
    const member = this.#members.get(name);
    if (member === undefined) return false;
    this.#members.delete(name);
    this.#order.splice(this.#indexOf(member), 1);
    return true;
  }

  /** The nearest healthy member on each side, and up to MAX_SKIPPED suspect or failed ones before it, without duplicates. */
  neighbours(): readonly RingMember[] {
    const found: RingMember[] = [];
    const start = this.#indexOf(this.#self);
    this.#collect(start, 1, found);
    this.#collect(start - 1, -1, found);
    return found;
  }

  /** Up to `count` members that can relay a ping to `target`: first its two neighbours, then random ones. */
  relays(target: MemberName, count: number, random: Random): readonly RingMember[] {
    const found: RingMember[] = [];
    const { length } = this.#order;
    const member = this.#members.get(target);
    if (member !== undefined && length > 1) {
      const at = this.#indexOf(member);
      for (const step of [1, length - 1]) addRelay(found, this.#order[(at + step) % length], target, count);
    }
    const start = Math.floor(random() * length);
    for (let step = 0; step < length && found.length < count && step < RELAY_STEPS; step++) {
      addRelay(found, this.#order[(start + step) % length], target, count);
    }
    return found;
  }

  /** A random member other than this host, if there is one. */
  any(random: Random): RingMember | undefined {
    return this.#order[Math.floor(random() * this.#order.length)];
  }

  #collect(start: number, step: 1 | -1, found: RingMember[]): void {
    const { length } = this.#order;
    for (let walked = 0; walked < length; walked++) {
      const member = this.#order[(((start + walked * step) % length) + length) % length];
      if (member === undefined) return;
      const present = member.alive && !member.silent;
      if ((walked < PASSED_LIMIT || present) && !found.includes(member)) found.push(member);
      if (present) return;
    }
  }

  /** The index of the first member that does not come before `member`. */
  #indexOf(member: { readonly name: MemberName; readonly place: number }): number {
    let low = 0;
    let high = this.#order.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const other = this.#order[middle];
      if (other !== undefined && comesBefore(other, member)) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** How many members to consider as a relay, including skipped suspect and failed ones. */
const RELAY_STEPS = 16;

function addRelay(found: RingMember[], member: RingMember | undefined, target: MemberName, count: number) {
  if (member === undefined || found.length >= count || member.name === target) return;
  if (member.alive && !member.silent && !found.includes(member)) found.push(member);
}

type RingPosition = { readonly name: MemberName; readonly place: number };

function comesBefore(left: RingPosition, right: RingPosition): boolean {
  return left.place === right.place ? left.name < right.name : left.place < right.place;
}

/** FNV-1a over UTF-16 units, then mixed, because FNV keeps names that differ in the last letter close together. */
function placeOf(segment: SegmentKey, name: MemberName): number {
  let hash = 0x811c9dc5;
  for (const text of [segment, ' ', name]) {
    for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
