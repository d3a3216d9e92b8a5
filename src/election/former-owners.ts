/** Resends our VIP claims to unreachable previous owners. A recovering host may answer ARP and receive before it can send gossip. */

import type { Ip } from '../lib/ip.ts';
import { after, type Instant, NEVER } from '../lib/time.ts';
import { MAX_MEMBERS } from './membership/member-table.ts';
import type { MemberName } from './types.ts';

const RESEND_CLAIMS_EVERY_MS = 1_000;
/** How many previous owners are sent our claims at a time, round-robin. */
const MEMBERS_PER_ROUND = 8;
const CLAIMS_PER_RESEND = 32;
/** The most failed-over VIPs that are remembered per previous owner. That host learns about further VIPs when it returns. */
const MAX_VIPS_PER_MEMBER = 16_384;

export type Reminder = { readonly to: MemberName; readonly ips: readonly Ip[] };

export class FormerOwners {
  readonly #vipsByMember = new Map<MemberName, Set<Ip>>();
  #resendAt: Instant = NEVER;

  recordFailover(ip: Ip, from: MemberName, now: Instant): void {
    const vips = this.#vipsByMember.get(from);
    if (vips === undefined) {
      if (this.#vipsByMember.size >= MAX_MEMBERS) return;
      this.#vipsByMember.set(from, new Set([ip]));
      if (this.#resendAt === NEVER) this.#resendAt = after(now, RESEND_CLAIMS_EVERY_MS);
    } else if (vips.size < MAX_VIPS_PER_MEMBER) vips.add(ip);
  }

  /** Stops resending claims to a previous owner. Returns the VIPs that failed over from it to this host. */
  forget(member: MemberName): Iterable<Ip> {
    const vips = this.#vipsByMember.get(member);
    this.#vipsByMember.delete(member);
    if (this.#vipsByMember.size === 0) this.#resendAt = NEVER;
    return vips ?? [];
  }

  /** Returns the previous owners and VIPs whose claims to resend now. Forgets VIPs that this host no longer owns. */
  takeDue(now: Instant, isMine: (ip: Ip) => boolean): readonly Reminder[] {
    if (now < this.#resendAt) return [];
    const reminders = firstOf(this.#vipsByMember.keys(), MEMBERS_PER_ROUND).map((to) => {
      const vips = this.#vipsByMember.get(to) ?? new Set();
      this.#vipsByMember.delete(to);
      const ips = firstOf(vips, CLAIMS_PER_RESEND);
      for (const ip of ips) vips.delete(ip);
      const ownVips = ips.filter(isMine);
      for (const ip of ownVips) vips.add(ip);
      if (vips.size > 0) this.#vipsByMember.set(to, vips);
      return { to, ips: ownVips };
    });
    this.#resendAt = this.#vipsByMember.size === 0 ? NEVER : after(now, RESEND_CLAIMS_EVERY_MS);
    return reminders;
  }

  deadline(): Instant {
    return this.#resendAt;
  }
}

function firstOf<Value>(values: Iterable<Value>, count: number): readonly Value[] {
  return Iterator.from(values).take(count).toArray();
}
