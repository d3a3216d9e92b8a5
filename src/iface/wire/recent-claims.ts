import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant, instant } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { WireClaim } from './wire-claims.ts';

/** How long an overheard ARP or NDP claim affects a failover. By then, gossip has reported the VIP's owner. */
const CLAIM_VALID_MS = 1_000;
/** The minimum time for which a claim is remembered. A machine that is in use sends ARP or NDP frames more often than this. */
export const CLAIM_RETENTION_MS = 300_000;
/** More than the number of VIPs that a failed host leaves behind. Forged claims must not exhaust memory. */
const MAX_CLAIMS = 16_384;

type SeenClaim = { readonly mac: Mac; readonly ifIndex: IfIndex; readonly at: Instant };

/**
 * Remembers which machine last claimed an address that was of no interest to this host at the time. If two standbys race for a VIP,
 * the slower one finds here that the other has acquired it.
 *
 * The cache has two generations, and the older one is dropped whole, because a segment has many claims and this must be cheap.
 */
export class RecentClaims {
  #newer = new Map<Ip, SeenClaim>();
  #older: ReadonlyMap<Ip, SeenClaim> = this.#newer;
  #newerFrom: Instant = instant(0);

  record({ ip, mac, kind }: WireClaim, ifIndex: IfIndex, now: Instant): void {
    if (kind !== 'has') return;
    if (this.#newer.size >= MAX_CLAIMS || now > after(this.#newerFrom, CLAIM_RETENTION_MS)) {
      this.#older = this.#newer;
      this.#newer = new Map();
      this.#newerFrom = now;
    }
    this.#newer.set(ip, { mac, ifIndex, at: now });
  }

  /** Whether a machine other than `ignoredMac` claimed `ip` within the last second. */
  isClaimedByOther(ip: Ip, ifIndex: IfIndex, ignoredMac: Mac, now: Instant): boolean {
    const claim = this.#lastClaim(ip, ifIndex);
    return claim !== undefined && claim.mac !== ignoredMac && now <= after(claim.at, CLAIM_VALID_MS);
  }

  /** Whether any machine claimed `ip` after `at`. Claims are remembered for a few minutes. */
  isClaimedAfter(ip: Ip, ifIndex: IfIndex, at: Instant): boolean {
    const claim = this.#lastClaim(ip, ifIndex);
    return claim !== undefined && claim.at > at;
  }

  /** The MAC that claimed `ip` within the last few minutes, if any. */
  claimantOf(ip: Ip, ifIndex: IfIndex, now: Instant): Mac | undefined {
    const claim = this.#lastClaim(ip, ifIndex);
    return claim !== undefined && now <= after(claim.at, CLAIM_RETENTION_MS) ? claim.mac : undefined;
  }

  #lastClaim(ip: Ip, ifIndex: IfIndex): SeenClaim | undefined {
    const claim = this.#newer.get(ip) ?? this.#older.get(ip);
    return claim?.ifIndex === ifIndex ? claim : undefined;
  }
}
