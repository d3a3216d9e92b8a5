import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { isInScope, type RenewalScope, scopeKey } from '../probing/resume-checks.ts';
import type { IfIndex } from '../types.ts';
import { nextRenewalAt } from './lifetime.ts';

/** If a batch of VIP renewals is later than this, the renewal schedule restarts from that batch. Smaller delays do not shift it. */
const MAX_LATENESS_MS = 20;

/**
 * Tracks when the VIPs are renewed next, where renewals are allowed, and when the last kernel lifetime expires. After a pause or
 * isolation, a host must first confirm that it still owns its VIPs. Until then it adds and renews none on the affected NIC.
 */
export class Renewals {
  #nextBatchAt: Instant = NEVER;
  #isAllowedGlobally = true;
  readonly #forbiddenScopes = new Map<string, RenewalScope>();
  #lastExpiryAt: Instant | undefined;
  #renewedAt: Instant | undefined;

  /** Allows or forbids renewing the VIPs of the NIC or subnet in `scope`. Returns whether that is a change. */
  allow(allowed: boolean, scope: RenewalScope): boolean {
    const wasAllowedEverywhere = this.#isAllowedGlobally && this.#forbiddenScopes.size === 0;
    if (scope.ifIndex === undefined) {
      const hasChanged = allowed ? !wasAllowedEverywhere : this.#isAllowedGlobally;
      this.#isAllowedGlobally = allowed;
      if (allowed) this.#forbiddenScopes.clear();
      return hasChanged;
    }
    const key = scopeKey(scope);
    const hasChanged = this.#forbiddenScopes.has(key) === allowed;
    if (allowed) this.#forbiddenScopes.delete(key);
    else this.#forbiddenScopes.set(key, scope);
    return hasChanged;
  }

  isAllowed(ifIndex: IfIndex, ip: Ip): boolean {
    if (!this.#isAllowedGlobally) return false;
    for (const scope of this.#forbiddenScopes.values()) if (isInScope(scope, ifIndex, ip)) return false;
    return true;
  }

  get nextAt(): Instant {
    return this.#nextBatchAt;
  }

  renewNoLaterThan(nextAt: Instant): void {
    this.#nextBatchAt = earliest(this.#nextBatchAt, nextAt);
  }

  /** Schedules the next batch of renewals at a fixed rate, without drift. Other hosts rely on that to predict when these VIPs expire. */
  onBatchSent(now: Instant, lifetimeMs: number, hasVips: boolean): void {
    const isOnTime = now >= this.#nextBatchAt && now <= after(this.#nextBatchAt, MAX_LATENESS_MS);
    this.#nextBatchAt = hasVips ? nextRenewalAt(isOnTime ? this.#nextBatchAt : now, lifetimeMs) : NEVER;
  }

  /** Records that the kernel accepted a request, sent at `sentAt`, to add or renew a VIP until `validUntil`. */
  onConfirmed(validUntil: Instant, sentAt: Instant): void {
    this.#renewedAt = sentAt;
    this.recordExpiry(validUntil);
  }

  /** Records a VIP's kernel expiry time, to track the latest one among all VIPs. */
  recordExpiry(validUntil: Instant): void {
    if (this.#lastExpiryAt === undefined || validUntil > this.#lastExpiryAt) this.#lastExpiryAt = validUntil;
  }

  /** Forgets when the last VIP expires, because all VIPs are about to get new lifetimes, or none is held. */
  forgetLastExpiry(): void {
    this.#lastExpiryAt = undefined;
  }

  /** Time until the last VIP's kernel lifetime expires if lbd stops renewing; undefined if a VIP is permanent. */
  lifetimeLeftMs(now: Instant): number | undefined {
    const endsAt = this.#lastExpiryAt ?? now;
    return endsAt === NEVER ? undefined : Math.max(0, endsAt - now);
  }

  get lastRenewedAt(): Instant | undefined {
    return this.#renewedAt;
  }
}
