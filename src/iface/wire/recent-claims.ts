import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant, instant } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { WireClaim } from './wire-claims.ts';

/** How long an overheard ARP or NDP frame shows that another host has acquired a VIP. After that, gossip has reported the new owner. */
const WIRE_CLAIM_VALID_MS = 1_000;
/** The minimum time for which lbd remembers that a machine used an IP. An active machine sends ARP or NDP more often than this. */
export const WIRE_CLAIM_RETENTION_MS = 300_000;
/** The most IPs in each of the cache's two generations. It exceeds one host's VIPs, and keeps forged frames from exhausting memory. */
const MAX_WIRE_CLAIMS = 16_384;

type SeenWireClaim = { readonly mac: Mac; readonly ifIndex: IfIndex; readonly at: Instant };

/**
 * Remembers which MAC last sent ARP or NDP from each IP that this host was not tracking. If two standbys race for a VIP, this shows
 * the slower standby that the faster one has acquired it.
 *
 * The cache has two generations, and the older one is dropped whole, because a subnet has many such frames and this must be cheap.
 */
export class RecentWireClaims {
  #newer = new Map<Ip, SeenWireClaim>();
  #older: ReadonlyMap<Ip, SeenWireClaim> = this.#newer;
  #newerFrom: Instant = instant(0);

  record({ ip, mac, kind }: WireClaim, ifIndex: IfIndex, now: Instant): void {
    if (kind !== 'has') return;
    if (this.#newer.size >= MAX_WIRE_CLAIMS || now > after(this.#newerFrom, WIRE_CLAIM_RETENTION_MS)) {
      this.#older = this.#newer;
      this.#newer = new Map();
      this.#newerFrom = now;
    }
    this.#newer.set(ip, { mac, ifIndex, at: now });
  }

  /** Whether a machine other than `ignoredMac` used `ip` in an ARP or NDP frame within the last second. */
  isUsedByOther(ip: Ip, ifIndex: IfIndex, ignoredMac: Mac, now: Instant): boolean {
    const claim = this.#lastClaim(ip, ifIndex);
    return claim !== undefined && claim.mac !== ignoredMac && now <= after(claim.at, WIRE_CLAIM_VALID_MS);
  }

  /** Whether any machine used `ip` in an ARP or NDP frame after `at`. Frames are remembered for a few minutes. */
  isUsedAfter(ip: Ip, ifIndex: IfIndex, at: Instant): boolean {
    const claim = this.#lastClaim(ip, ifIndex);
    return claim !== undefined && claim.at > at;
  }

  /** The MAC that used `ip` in an ARP or NDP frame within the last few minutes, if any. */
  macUsing(ip: Ip, ifIndex: IfIndex, now: Instant): Mac | undefined {
    const claim = this.#lastClaim(ip, ifIndex);
    return claim !== undefined && now <= after(claim.at, WIRE_CLAIM_RETENTION_MS) ? claim.mac : undefined;
  }

  #lastClaim(ip: Ip, ifIndex: IfIndex): SeenWireClaim | undefined {
    const claim = this.#newer.get(ip) ?? this.#older.get(ip);
    return claim?.ifIndex === ifIndex ? claim : undefined;
  }
}
