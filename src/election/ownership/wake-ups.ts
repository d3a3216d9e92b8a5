import type { Ip } from '../../lib/ip.ts';
import { type Instant, NEVER } from '../../lib/time.ts';

/** A timer for each VIP. Many VIPs share a deadline, so a linear scan is cheap enough. */
export class VipTimers {
  readonly #deadlines = new Map<Ip, Instant>();
  /** The earliest deadline. After a delete it may be too early, which costs one spurious wake-up. */
  #nextDeadline: Instant = NEVER;

  set(ip: Ip, at: Instant): void {
    this.#deadlines.set(ip, at);
    if (at < this.#nextDeadline) this.#nextDeadline = at;
  }

  delete(ip: Ip): void {
    this.#deadlines.delete(ip);
    if (this.#deadlines.size === 0) this.#nextDeadline = NEVER;
  }

  deadline(): Instant {
    return this.#nextDeadline;
  }

  takeDue(now: Instant): readonly Ip[] {
    if (this.#nextDeadline > now) return [];
    const due: Ip[] = [];
    this.#nextDeadline = NEVER;
    for (const [ip, at] of this.#deadlines) {
      if (at <= now) due.push(ip);
      else if (at < this.#nextDeadline) this.#nextDeadline = at;
    }
    for (const ip of due) this.#deadlines.delete(ip);
    return due;
  }
}
