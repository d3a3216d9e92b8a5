import type { Ip } from '../lib/ip.ts';
import { after, type Instant, NEVER } from '../lib/time.ts';
import { MEMBER_LIMIT } from './membership/member-table.ts';
import type { MemberName } from './types.ts';

/**
 * Tracks the members whose VIPs failed over to this host. Such a member may only be unreachable or stalled, and answer ARP again. It
 * gets the new claims repeatedly, because our packets may reach it long before its packets reach us.
 */

const REMIND_EVERY_MS = 1_000;
/** Reminders go round-robin, to this many members at a time. */
const MEMBERS_AT_ONCE = 8;
const ADDRESSES_AT_ONCE = 32;
/** Overflow: the member learns of further VIPs when it returns. */
const ADDRESS_LIMIT = 16_384;

export type Reminder = { readonly to: MemberName; readonly ips: readonly Ip[] };

export class FormerOwners {
  readonly #taken = new Map<MemberName, Set<Ip>>();
  #remindAt: Instant = NEVER;

  tookOver(ip: Ip, from: MemberName, now: Instant): void {
    const taken = this.#taken.get(from);
    if (taken === undefined) {
      if (this.#taken.size >= MEMBER_LIMIT) return;
      this.#taken.set(from, new Set([ip]));
      if (this.#remindAt === NEVER) this.#remindAt = after(now, REMIND_EVERY_MS);
    } else if (taken.size < ADDRESS_LIMIT) taken.add(ip);
  }

  /** Stops the reminders to a member. Returns the VIPs that failed over from it. */
  forget(member: MemberName): Iterable<Ip> {
    const taken = this.#taken.get(member);
    this.#taken.delete(member);
    if (this.#taken.size === 0) this.#remindAt = NEVER;
    return taken ?? [];
  }

  /** Returns the reminders that are due, and forgets VIPs that this host no longer owns. */
  take(now: Instant, isMine: (ip: Ip) => boolean): readonly Reminder[] {
    if (now < this.#remindAt) return [];
    const reminders = first(this.#taken.keys(), MEMBERS_AT_ONCE).map((to) => {
      const taken = this.#taken.get(to) ?? new Set();
      this.#taken.delete(to);
      const ips = first(taken, ADDRESSES_AT_ONCE);
      for (const ip of ips) taken.delete(ip);
      const mine = ips.filter(isMine);
      for (const ip of mine) taken.add(ip);
      if (taken.size > 0) this.#taken.set(to, taken);
      return { to, ips: mine };
    });
    this.#remindAt = this.#taken.size === 0 ? NEVER : after(now, REMIND_EVERY_MS);
    return reminders;
  }

  deadline(): Instant {
    return this.#remindAt;
  }
}

function first<Value>(values: Iterable<Value>, count: number): readonly Value[] {
  return Iterator.from(values).take(count).toArray();
}
