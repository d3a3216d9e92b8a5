/** Repeats a VIP's gratuitous ARP or NDP when its previous owner returns, because clients may have cached that host's MAC again. */

import type { Ip } from '../lib/ip.ts';
import { after, type Instant } from '../lib/time.ts';
import { VipTimers } from './ownership/wake-ups.ts';

/** Delays of the repeated announcements. A returning owner releases the VIP within 200 ms; several frames cover packet loss. */
const REANNOUNCE_DELAYS_MS: readonly number[] = [10, 250, 1_000];
/** The most VIPs with pending announcements. Further VIPs rely on the ARP and NDP conflict defence in `src/iface`. */
const MAX_PENDING_VIPS = 16_384;

export class AnnouncementRefresh {
  readonly #seriesByVip = new Map<Ip, { readonly from: Instant; nextIndex: number }>();
  readonly #timers = new VipTimers();

  /** Schedules new announcements of our VIP `ip`, because another member claims it or its previous owner has returned. */
  schedule(ip: Ip, now: Instant): void {
    // Run one series of announcements per VIP at a time, so that a member that repeats its claim cannot flood the subnet.
    if (this.#seriesByVip.has(ip) || this.#seriesByVip.size >= MAX_PENDING_VIPS) return;
    this.#seriesByVip.set(ip, { from: now, nextIndex: 0 });
    this.#timers.set(ip, after(now, REANNOUNCE_DELAYS_MS[0] ?? 0));
  }

  /** Returns the VIPs to announce now. */
  takeDue(now: Instant): readonly Ip[] {
    const due = this.#timers.takeDue(now);
    for (const ip of due) {
      const round = this.#seriesByVip.get(ip);
      if (round === undefined) continue;
      round.nextIndex += 1;
      const afterMs = REANNOUNCE_DELAYS_MS[round.nextIndex];
      if (afterMs === undefined) this.#seriesByVip.delete(ip);
      else this.#timers.set(ip, after(round.from, afterMs));
    }
    return due;
  }

  deadline(): Instant {
    return this.#timers.deadline();
  }
}
