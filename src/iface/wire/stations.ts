import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { WireClaim } from './wire-claims.ts';

/** More machines than most segments have. On overflow, the oldest entry is evicted, and messages show only its MAC. */
const MOST = 4_096;

/** Learns other machines' IP addresses from the source of their ARP and NDP requests, so that messages can identify a machine by IP. */
export class Stations {
  readonly #addresses = new Map<Mac, Ip>();

  note({ mac, ip, isOwn }: WireClaim): void {
    if (isOwn !== true || this.#addresses.has(mac)) return;
    this.#addresses.set(mac, ip);
    if (this.#addresses.size <= MOST) return;
    const first = this.#addresses.keys().next();
    if (!first.done) this.#addresses.delete(first.value);
  }

  /** Returns text such as `02:00:00:00:00:02 (192.0.2.3)`, or only the MAC if the IP is unknown. */
  nameOf(mac: Mac): string {
    const ip = this.#addresses.get(mac);
    return ip === undefined ? mac : `${mac} (${ip})`;
  }
}
