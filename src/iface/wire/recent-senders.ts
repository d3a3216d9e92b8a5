import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant, instant } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { ArpNdpSender } from './arp-ndp-sender.ts';

/** How long an overheard ARP or NDP frame shows that another host has acquired a VIP. After that, gossip has reported the new owner. */
const SENDER_VALID_MS = 1_000;
/** The minimum time for which lbd remembers that a machine used an IP. An active machine sends ARP or NDP more often than this. */
export const SENDER_RETENTION_MS = 300_000;
/** The most IPs in each of the cache's two generations. It exceeds one host's VIPs, and keeps forged frames from exhausting memory. */
const MAX_SENDER_IPS = 16_384;

type SeenSender = { readonly mac: Mac; readonly ifIndex: IfIndex; readonly at: Instant };

/**
 * Remembers which MAC last sent ARP or NDP from each IP that this host was not tracking. If two standbys race for a VIP, this shows
 * the slower standby that the faster one has acquired it.
 *
 * The cache has two generations, and the older one is dropped whole, because a subnet has many such frames and this must be cheap.
 */
export class RecentArpNdpSenders {
  #newSenders = new Map<Ip, SeenSender>();
  #oldSenders: ReadonlyMap<Ip, SeenSender> = this.#newSenders;
  #rotatedAt: Instant = instant(0);

  record({ ip, mac, kind }: ArpNdpSender, ifIndex: IfIndex, now: Instant): void {
    if (kind !== 'has') return;
    if (this.#newSenders.size >= MAX_SENDER_IPS || now > after(this.#rotatedAt, SENDER_RETENTION_MS)) {
      this.#oldSenders = this.#newSenders;
      this.#newSenders = new Map();
      this.#rotatedAt = now;
    }
    this.#newSenders.set(ip, { mac, ifIndex, at: now });
  }

  /** Whether a machine other than `ignoredMac` used `ip` in an ARP or NDP frame within the last second. */
  isUsedByOther(ip: Ip, ifIndex: IfIndex, ignoredMac: Mac, now: Instant): boolean {
    const sender = this.#lastSender(ip, ifIndex);
    return sender !== undefined && sender.mac !== ignoredMac && now <= after(sender.at, SENDER_VALID_MS);
  }

  /** Whether any machine used `ip` in an ARP or NDP frame after `at`. Frames are remembered for a few minutes. */
  isUsedAfter(ip: Ip, ifIndex: IfIndex, at: Instant): boolean {
    const sender = this.#lastSender(ip, ifIndex);
    return sender !== undefined && sender.at > at;
  }

  /** The MAC that used `ip` in an ARP or NDP frame within the last few minutes, if any. */
  macUsing(ip: Ip, ifIndex: IfIndex, now: Instant): Mac | undefined {
    const sender = this.#lastSender(ip, ifIndex);
    return sender !== undefined && now <= after(sender.at, SENDER_RETENTION_MS) ? sender.mac : undefined;
  }

  #lastSender(ip: Ip, ifIndex: IfIndex): SeenSender | undefined {
    const sender = this.#newSenders.get(ip) ?? this.#oldSenders.get(ip);
    return sender?.ifIndex === ifIndex ? sender : undefined;
  }
}
