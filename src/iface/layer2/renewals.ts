import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { isIn, type Scope, scopeKey } from '../probing/resume-checks.ts';
import type { IfIndex } from '../types.ts';
import { nextRenewal } from './lifetime.ts';

/** A renewal that is at most this late keeps the fixed schedule. After a later one, the schedule restarts from that time. */
const ON_TIME_MS = 20;

/**
 * Tracks when the VIPs are renewed next, where renewals are allowed, and when the last kernel lifetime expires. After a pause or
 * isolation, a host must first confirm that it still owns its VIPs. Until then it adds and renews none on the affected NIC.
 */
export class Renewals {
  #at: Instant = NEVER;
  #isAllowed = true;
  readonly #forbidden = new Map<string, Scope>();
  #lifetimeEndsAt: Instant | undefined;
  #renewedAt: Instant | undefined;

  /** Allows or forbids renewals in `scope`. Returns whether that changes anything. */
  allow(allowed: boolean, scope: Scope): boolean {
    const before = this.#isAllowed && this.#forbidden.size === 0;
    if (scope.ifIndex === undefined) {
      const isNews = allowed ? !before : this.#isAllowed;
      this.#isAllowed = allowed;
      if (allowed) this.#forbidden.clear();
      return isNews;
    }
    const key = scopeKey(scope);
    const isNews = this.#forbidden.has(key) === allowed;
    if (allowed) this.#forbidden.delete(key);
    else this.#forbidden.set(key, scope);
    return isNews;
  }

  isAllowed(ifIndex: IfIndex, ip: Ip): boolean {
    if (!this.#isAllowed) return false;
    for (const scope of this.#forbidden.values()) if (isIn(scope, ifIndex, ip)) return false;
    return true;
  }

  get at(): Instant {
    return this.#at;
  }

  /** Schedules the next renewal no later than `at`. */
  by(at: Instant): void {
    this.#at = earliest(this.#at, at);
  }

  /**
   * Schedules the next batch of renewals after one was sent. Small delays do not accumulate, because other hosts rely on the fixed schedule.
   */
  done(now: Instant, lifetimeMs: number, anyHeld: boolean): void {
    const isOnTime = now >= this.#at && now <= after(this.#at, ON_TIME_MS);
    this.#at = anyHeld ? nextRenewal(isOnTime ? this.#at : now, lifetimeMs) : NEVER;
  }

  /** Records a lifetime that lbd requested at `sentAt`, and the kernel confirmed. */
  confirmed(validUntil: Instant, sentAt: Instant): void {
    this.#renewedAt = sentAt;
    this.found(validUntil);
  }

  /** Records that the kernel keeps some VIP until `validUntil`. */
  found(validUntil: Instant): void {
    if (this.#lifetimeEndsAt === undefined || validUntil > this.#lifetimeEndsAt)
      this.#lifetimeEndsAt = validUntil;
  }

  /** Forgets the latest expiry time, because all VIPs are about to get new lifetimes, or none is held. */
  forgetLifetime(): void {
    this.#lifetimeEndsAt = undefined;
  }

  /** Time until the kernel removes the last VIP, if none is renewed; undefined if one is permanent. */
  lifetimeLeftMs(now: Instant): number | undefined {
    const endsAt = this.#lifetimeEndsAt ?? now;
    return endsAt === NEVER ? undefined : Math.max(0, endsAt - now);
  }

  get lastRenewedAt(): Instant | undefined {
    return this.#renewedAt;
  }
}
