/** Orders a subnet's members in a hash ring, alike on all hosts. Each member monitors the two adjacent members, its neighbours. */

import type { Random } from '../../lib/prng.ts';
import type { Instant } from '../../lib/time.ts';
import type { Endpoint, MemberName, SegmentKey } from '../types.ts';

/** The fields of a member's SWIM record that the ring of neighbours needs. */
export type RingUpdate = {
  readonly name: MemberName;
  /** The member's IP and port in this subnet, to which heartbeats go. */
  readonly to: Endpoint;
  /** The member's endpoint for all gossip other than heartbeats. */
  readonly gossipEndpoint: Endpoint;
  readonly incarnation: number;
  /** The member is alive and not suspect. */
  readonly isAlive: boolean;
  /** The address lifetime (`valid_lft`) with which the member adds its VIPs; 0 is permanent. */
  readonly lifetimeMs: number;
};

export type RingMember = RingUpdate & {
  readonly position: number;
  /** Whether this host has declared the member failed. Stays true when the member is no longer a neighbour. */
  hasFailed: boolean;
  /** When the member was last seen in this subnet, directly or by a ping through another member. */
  lastSeenAt: Instant | undefined;
};

/** On each side of the ring, how many suspect or failed members this host monitors besides the nearest healthy one. */
const MAX_UNHEALTHY_PER_SIDE = 2;
export const MAX_NEIGHBOURS = 2 * (MAX_UNHEALTHY_PER_SIDE + 1);

export class Ring {
  readonly #segment: SegmentKey;
  readonly #self: { readonly name: MemberName; readonly position: number };
  readonly #members = new Map<MemberName, RingMember>();
  /** All members except this host, in ring order. */
  readonly #order: RingMember[] = [];

  constructor(segment: SegmentKey, self: MemberName) {
    this.#segment = segment;
    this.#self = { name: self, position: positionOf(segment, self) };
  }

  get size(): number {
    return this.#order.length;
  }

  get(name: MemberName): RingMember | undefined {
    return this.#members.get(name);
  }

  /** Adds or updates a member; one with a new address counts as new. Returns whether the neighbours may have changed. */
  put(update: RingUpdate): boolean {
    const { name, to, isAlive } = update;
    const existing = this.#members.get(name);
    if (existing?.to.ip === to.ip && existing.to.port === to.port) {
      const changed = existing.isAlive !== isAlive;
      Object.assign(existing, update);
      return changed;
    }
    this.remove(name);
    const member: RingMember = {
      ...update,
      position: positionOf(this.#segment, name),
      hasFailed: false,
      lastSeenAt: undefined,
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

  /** The members to monitor: on each side of the ring, the nearest healthy one and up to `MAX_UNHEALTHY_PER_SIDE` unhealthy ones before it. */
  neighbours(): readonly RingMember[] {
    const found: RingMember[] = [];
    const start = this.#indexOf(this.#self);
    this.#collectSide(start, 1, found);
    this.#collectSide(start - 1, -1, found);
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
    for (let step = 0; step < length && found.length < count && step < MAX_RELAY_CANDIDATES; step++) {
      addRelay(found, this.#order[(start + step) % length], target, count);
    }
    return found;
  }

  randomMember(random: Random): RingMember | undefined {
    return this.#order[Math.floor(random() * this.#order.length)];
  }

  #collectSide(start: number, step: 1 | -1, found: RingMember[]): void {
    const { length } = this.#order;
    for (let walked = 0; walked < length; walked++) {
      const member = this.#order[(((start + walked * step) % length) + length) % length];
      if (member === undefined) return;
      const isHealthy = member.isAlive && !member.hasFailed;
      if ((walked < MAX_UNHEALTHY_PER_SIDE || isHealthy) && !found.includes(member)) found.push(member);
      if (isHealthy) return;
    }
  }

  /** The index in ring order at which `member` is, or would be inserted. */
  #indexOf(member: { readonly name: MemberName; readonly position: number }): number {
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

/** The most members that are examined to find healthy ones that can relay a ping. */
const MAX_RELAY_CANDIDATES = 16;

function addRelay(found: RingMember[], member: RingMember | undefined, target: MemberName, count: number) {
  if (member === undefined || found.length >= count || member.name === target) return;
  if (member.isAlive && !member.hasFailed && !found.includes(member)) found.push(member);
}

type RingPosition = { readonly name: MemberName; readonly position: number };

function comesBefore(left: RingPosition, right: RingPosition): boolean {
  return left.position === right.position ? left.name < right.name : left.position < right.position;
}

/** A member's position on the ring: FNV-1a, then mixed, because FNV keeps names that differ in the last letter close together. */
function positionOf(segment: SegmentKey, name: MemberName): number {
  let hash = 0x811c9dc5;
  for (const text of [segment, ' ', name]) {
    for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
