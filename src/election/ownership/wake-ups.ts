import type { Ip } from '../../lib/ip.ts';
import { type Instant, NEVER } from '../../lib/time.ts';

/** A timer for each VIP. Many VIPs share a deadline, so a linear scan is cheap enough. */
export class WakeUps {
  readonly #at = new Map<Ip, Instant>();
  /** The earliest deadline. After a delete it may be too early, which costs one spurious wake-up. */
  #first: Instant = NEVER;

  set(ip: Ip, at: Instant): void {
    this.#at.set(ip, at);
    if (at < this.#first) this.#first = at;
  }

  delete(ip: Ip): void {
    this.#at.delete(ip);
    if (this.#at.size === 0) this.#first = NEVER;
  }

  deadline(): Instant {
    return this.#first;
  }

  /** Removes and returns the VIPs that are due. */
  take(now: Instant): readonly Ip[] {
    if (this.#first > now) return [];
    const due: Ip[] = [];
    this.#first = NEVER;
    for (const [ip, at] of this.#at) {
      if (at <= now) due.push(ip);
      else if (at < this.#first) this.#first = at;
    }
    for (const ip of due) this.#at.delete(ip);
    return due;
  }
}
