import type { Ip } from '../../lib/ip.ts';
import { type Instant, NEVER } from '../../lib/time.ts';

/** A timer for each VIP. Many VIPs share a deadline, so a linear scan is cheap enough. */
export class VipTimers {
  readonly #deadlines = new Map<Ip, Instant>();
  /** The earliest deadline. After a delete it may be too early, which costs one spurious wake-up. */
  #earliest: Instant = NEVER;

  set(ip: Ip, at: Instant): void {
    this.#deadlines.set(ip, at);
    if (at < this.#earliest) this.#earliest = at;
  }

  delete(ip: Ip): void {
    this.#deadlines.delete(ip);
    if (this.#deadlines.size === 0) this.#earliest = NEVER;
  }

  deadline(): Instant {
    return this.#earliest;
  }

  takeDue(now: Instant): readonly Ip[] {
    if (this.#earliest > now) return [];
    const due: Ip[] = [];
    this.#earliest = NEVER;
    for (const [ip, at] of this.#deadlines) {
      if (at <= now) due.push(ip);
      else if (at < this.#earliest) this.#earliest = at;
    }
    for (const ip of due) this.#deadlines.delete(ip);
    return due;
  }
}
