/** Repeats a VIP's gratuitous ARP or NDP when its previous owner returns, because clients may have cached that host's MAC again. */

import type { Ip } from '../lib/ip.ts';
import { after, type Instant } from '../lib/time.ts';
import { VipTimers } from './ownership/wake-ups.ts';

/** Delays of the repeated announcements. A returning owner releases the VIP within 200 ms; several frames cover packet loss. */
const ANNOUNCE_AFTER_MS: readonly number[] = [10, 250, 1_000];
/** The most VIPs with pending announcements. Further VIPs rely on the ARP and NDP conflict defence in `src/iface`. */
const MAX_VIPS = 16_384;

export class AnnouncementRefresh {
  readonly #rounds = new Map<Ip, { readonly from: Instant; next: number }>();
  readonly #wakeUps = new VipTimers();

  /** Schedules new announcements of our VIP `ip`, because another member claims it or its previous owner has returned. */
  schedule(ip: Ip, now: Instant): void {
    // Run one series of announcements per VIP at a time, so that a member that repeats its claim cannot flood the subnet.
    if (this.#rounds.has(ip) || this.#rounds.size >= MAX_VIPS) return;
    this.#rounds.set(ip, { from: now, next: 0 });
    this.#wakeUps.set(ip, after(now, ANNOUNCE_AFTER_MS[0] ?? 0));
  }

  /** Returns the VIPs to announce now. */
  takeDue(now: Instant): readonly Ip[] {
    const due = this.#wakeUps.takeDue(now);
    for (const ip of due) {
      const round = this.#rounds.get(ip);
      if (round === undefined) continue;
      round.next += 1;
      const afterMs = ANNOUNCE_AFTER_MS[round.next];
      if (afterMs === undefined) this.#rounds.delete(ip);
      else this.#wakeUps.set(ip, after(round.from, afterMs));
    }
    return due;
  }

  deadline(): Instant {
    return this.#wakeUps.deadline();
  }
}
