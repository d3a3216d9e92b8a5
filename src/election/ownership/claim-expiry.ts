import type { Ip } from '../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { MemberName } from '../types.ts';
import type { OwnClaims } from './own-claims.ts';

/**
 * Removes claims on addresses that no Service has any more. Their owner releases them. When the owner is gone for long,
 * every host that sees this releases them, with the same next epoch. Each host forgets a released claim a day later.
 *
 * Forgetting cannot bring an old claim back. A first claim on an address goes above every known release (`Claims.floor`).
 * The highest release is never forgotten, so that hosts that join learn it. When a host returns after a long time, its
 * old claims are below that, whatever happened to the addresses meanwhile.
 */

/** Claims of this age are checked. */
export const AGED_MS = 24 * 3_600_000;
export const CHECK_EVERY_MS = 3_600_000;

export type ClaimExpiryHost = {
  readonly holdings: OwnClaims;
  /** Undefined while this host has no fresh view of the Services. */
  readonly isWanted: () => ((ip: Ip) => boolean) | undefined;
  readonly isGone: (owner: MemberName) => boolean;
};

export class ClaimExpiry {
  readonly #host: ClaimExpiryHost;
  #checkAt: Instant = NEVER;

  constructor(host: ClaimExpiryHost) {
    this.#host = host;
  }

  /** Starts the timer if there are claims. */
  wake(now: Instant): void {
    if (this.#checkAt === NEVER && this.#host.holdings.claims.size > 0)
      this.#checkAt = after(now, CHECK_EVERY_MS);
  }

  deadline(): Instant {
    return this.#checkAt;
  }

  advance(now: Instant): void {
    if (now < this.#checkAt) return;
    this.#checkAt = NEVER;
    const isWanted = this.#host.isWanted();
    if (isWanted === undefined) return;
    const { holdings, isGone } = this.#host;
    const aged = after(now, -AGED_MS);
    for (const { ip, owner } of holdings.claims.until(aged)) {
      if (isWanted(ip)) continue;
      if (owner === undefined) holdings.claims.forget(ip);
      else if (isGone(owner)) holdings.release(ip, now);
    }
  }
}
