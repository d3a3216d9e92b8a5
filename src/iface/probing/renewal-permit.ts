/**
 * Lets a host keep its VIPs although it stalls in every turn of its event loop. Such a host never finishes the probes in
 * `resume-checks.ts`, because their last wait must be free of stalls. Its VIPs would expire, although no other host claims them.
 *
 * So older evidence is enough for a renewal, and for nothing else: the claims have been confirmed since the last stall, and no member has
 * replied to the two rounds of probes before it. A renewal cannot create a second owner, because the kernel answers for the VIP with or
 * without it. If a stall has hidden a failover, the next confirmation or probe reveals that, and the lower epoch loses as usual. If none
 * follows, the VIP expires at most `MAX_EVIDENCE_AGE_MS` later than after a renewal at the time of the evidence (safety rules 2 and 10).
 */

import { after, type Instant } from '../../lib/time.ts';

export const MAX_EVIDENCE_AGE_MS = 3_000;

/** The permit for one subnet of one NIC. */
export class RenewalPermit {
  /** When the last two rounds of probes were sent. A reply to the last one may still be unread. */
  #probedAt: readonly Instant[] = [];
  #validUntil: Instant | undefined;

  isValid(now: Instant): boolean {
    return this.#validUntil !== undefined && now < this.#validUntil;
  }

  /** Call when this host's claims have been confirmed, before the probes that follow. */
  onConfirmed(): void {
    const evidenceAt = this.#probedAt.at(-2);
    this.#validUntil = evidenceAt === undefined ? undefined : after(evidenceAt, MAX_EVIDENCE_AGE_MS);
  }

  /** Call after another stall. The next confirmation may restore the permit. */
  suspend(): void {
    this.#validUntil = undefined;
  }

  onProbed(now: Instant): void {
    this.#probedAt = [...this.#probedAt.slice(-1), now];
  }

  /** Call when a member has answered for a held VIP, or a probe could not be sent. */
  revoke(): void {
    this.#probedAt = [];
    this.#validUntil = undefined;
  }
}
