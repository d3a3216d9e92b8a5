import type { Ip } from '../../lib/ip.ts';
import { familyOf } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Instant } from '../../lib/time.ts';
import type { ArpNdpSender } from './arp-ndp-sender.ts';
import { SENDER_RETENTION_MS } from './recent-senders.ts';

/** The most machines whose IP lbd remembers, which is more than most subnets have. Messages show an evicted machine by its MAC only. */
const MAX_MACHINES = 4_096;

/** Learns other machines' IP addresses from the source of their ARP and NDP requests, so that messages can identify a machine by IP. */
export class MachineNames {
  /** One IP for each MAC and address family. */
  readonly #ipByMac = new Map<string, { readonly ip: Ip; readonly usedAt: Instant }>();

  record({ mac, ip, asksFor }: ArpNdpSender, now: Instant): void {
    if (asksFor === undefined) return;
    // Keep an IP while the machine uses it, so that the name of one with several IPs does not keep changing.
    const known = this.#ipByMac.get(keyOf(mac, ip));
    if (known !== undefined && known.ip !== ip && now - known.usedAt < SENDER_RETENTION_MS) return;
    this.#ipByMac.set(keyOf(mac, ip), { ip, usedAt: now });
    if (this.#ipByMac.size <= MAX_MACHINES) return;
    const oldest = this.#ipByMac.keys().next();
    if (!oldest.done) this.#ipByMac.delete(oldest.value);
  }

  /** Returns text such as `02:00:00:00:00:02 (192.0.2.3)`, or only the MAC if no IP in the family of `vip` is known. */
  nameOf(mac: Mac, vip: Ip): string {
    const ip = this.#ipByMac.get(keyOf(mac, vip))?.ip;
    return ip === undefined ? mac : `${mac} (${ip})`;
  }
}

function keyOf(mac: Mac, ip: Ip): string {
  return `${mac} ${familyOf(ip)}`;
}
