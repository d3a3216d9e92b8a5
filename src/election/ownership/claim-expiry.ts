/**
 * Expires claims on VIPs that no Service uses. Normally the owner releases them. If the owner has long been gone, every host releases
 * them, with the same next epoch. Each host forgets a released claim a day later, or sooner if it has more of them than VIPs in use.
 *
 * Forgetting cannot let an old claim win: a VIP without an owner is claimed above every release (`Claims.baseEpoch`), and the highest
 * is never forgotten, so that joining hosts learn it. The old claims of a returning host are below that epoch. Where they name an
 * unused VIP, their owner releases them again.
 */

import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { MemberName } from '../types.ts';
import type { OwnClaims } from './own-claims.ts';

/** A claim on an unused VIP expires after it has been unchanged for this long. */
export const CLAIM_EXPIRY_MS = 24 * 3_600_000;
export const EXPIRY_CHECK_INTERVAL_MS = 3_600_000;
/** A host keeps as many releases as there are VIPs in use, and at least this many. */
export const MIN_KEPT_RELEASES = 1_000;
/** Even a surplus release is kept this long, until gossip has stopped repeating the claim before it. */
export const MIN_RELEASE_AGE_MS = 30_000;

export type ClaimExpiryOptions = {
  readonly ownClaims: OwnClaims;
  /** Returns a test for whether a VIP is still in use; undefined while this host's copy of the Services is stale. */
  readonly isWanted: () => ((ip: Ip) => boolean) | undefined;
  /** The number of VIPs in use. */
  readonly wantedCount: () => number;
  readonly isGone: (owner: MemberName) => boolean;
};

export class ClaimExpiry {
  readonly #options: ClaimExpiryOptions;
  #nextCheckAt: Instant = NEVER;

  constructor(options: ClaimExpiryOptions) {
    this.#options = options;
  }

  /** Schedules the next search for expired claims, unless the claim table is empty. */
  startTimer(now: Instant): void {
    if (this.#nextCheckAt === NEVER && this.#options.ownClaims.claims.size > 0)
      this.#nextCheckAt = after(now, EXPIRY_CHECK_INTERVAL_MS);
    if (this.#hasSurplus()) this.#nextCheckAt = earliest(this.#nextCheckAt, after(now, MIN_RELEASE_AGE_MS));
  }

  deadline(): Instant {
    return this.#nextCheckAt;
  }

  advance(now: Instant): void {
    if (now < this.#nextCheckAt) return;
    this.#nextCheckAt = NEVER;
    const isWanted = this.#options.isWanted();
    if (isWanted === undefined) return;
    const { ownClaims, isGone } = this.#options;
    const cutoff = after(now, -CLAIM_EXPIRY_MS);
    for (const { ip, owner } of ownClaims.claims.unchangedSince(cutoff)) {
      if (isWanted(ip)) continue;
      if (owner === undefined) ownClaims.claims.forget(ip);
      else if (isGone(owner)) ownClaims.release(ip, now);
    }
    for (const { ip } of ownClaims.claims.unchangedSince(after(now, -MIN_RELEASE_AGE_MS)))
      if (this.#hasSurplus() && !isWanted(ip)) ownClaims.claims.forget(ip);
  }

  #hasSurplus(): boolean {
    const { ownClaims, wantedCount } = this.#options;
    return ownClaims.claims.releaseCount > Math.max(MIN_KEPT_RELEASES, wantedCount());
  }
}
