import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { isIn, type Scope, scopeKey } from '../probing/resume-checks.ts';
import type { IfIndex } from '../types.ts';
import { nextRenewal } from './lifetime.ts';

/** A renewal that is no later than this keeps the even pace. After a later one, the pace begins anew. */
const ON_TIME_MS = 20;

/**
 * Knows when all addresses are renewed next, on which NICs that is allowed, and how long the renewed ones last. A host that
 * paused or hears nobody must first find out whether its addresses are still its own. Until then lbd renews and adds
 * nothing on that NIC, and the lifetimes run.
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

  /** Renew by `at` at the latest. */
  by(at: Instant): void {
    this.#at = earliest(this.#at, at);
  }

  /**
   * lbd sent all allowed renewals at `now`. The next ones follow a fraction of the lifetime later, if any address is held.
   * The pace is even and small delays do not add up, because other hosts count on it.
   */
  done(now: Instant, lifetimeMs: number, anyHeld: boolean): void {
    const isOnTime = now >= this.#at && now <= after(this.#at, ON_TIME_MS);
    this.#at = anyHeld ? nextRenewal(isOnTime ? this.#at : now, lifetimeMs) : NEVER;
  }

  /** The kernel confirmed a lifetime that lbd asked for at `sentAt`. */
  confirmed(validUntil: Instant, sentAt: Instant): void {
    this.#renewedAt = sentAt;
    this.found(validUntil);
  }

  /** The kernel has an address until `validUntil`. */
  found(validUntil: Instant): void {
    if (this.#lifetimeEndsAt === undefined || validUntil > this.#lifetimeEndsAt)
      this.#lifetimeEndsAt = validUntil;
  }

  /** Forgets the confirmed lifetimes: the addresses get others, or none is held. */
  forgetLifetime(): void {
    this.#lifetimeEndsAt = undefined;
  }

  /** Time until the last address leaves the kernel, if none is renewed; undefined when one is permanent. */
  lifetimeLeftMs(now: Instant): number | undefined {
    const endsAt = this.#lifetimeEndsAt ?? now;
    return endsAt === NEVER ? undefined : Math.max(0, endsAt - now);
  }

  get lastRenewedAt(): Instant | undefined {
    return this.#renewedAt;
  }
}
