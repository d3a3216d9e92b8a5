/** Delays moves that node labels and boots cause, and damps failback to a preferred host that keeps failing. For layer 2 and routed VIPs. Pure. */

import { type DamperStatus, FlapDamper } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { SavedFailback } from '../types.ts';

/** How long a VIP waits to move after a Node label change or a drain, so that all hosts see the new labels first. */
export const LABEL_CHANGE_DELAY_MS = 5_000;
/** How long an owner that is booting or in doubt keeps a VIP once another host does better. Hosts that catch up keep their share. */
export const BOOT_HAND_OVER_DELAY_MS = 5_000;
/** The failback delay after the first failure of a preferred host. */
export const FAILBACK_WAIT_MS = 10_000;
export const MAX_FAILBACK_WAIT_MS = 3_600_000;
/** The growing delay before a VIP returns to a preferred host that keeps failing. */
const FAILBACK_DAMPING = {
  firstDelay: FAILBACK_WAIT_MS,
  factor: 3,
  maxDelay: MAX_FAILBACK_WAIT_MS,
  expiryMs: 3_600_000,
};

/** The key for a failed preferred host when the caller does not say which host failed. */
const ANY_HOST = 'any';

/** The failback and withdrawal timers of each VIP. Memory is bounded, because callers `forget()` VIPs that are no longer used. */
export class Failback {
  /** For each VIP, a flap damper for each host that lost it recently. */
  readonly #dampers = new Map<Ip, ReadonlyMap<string, FlapDamper>>();
  /** The VIPs that are waiting to move. `host` is the preferred host; undefined if the VIP only waits to leave this host. */
  readonly #pendingMoves = new Map<Ip, { readonly host: string | undefined; readonly since: Instant }>();

  /** Records that `host` lost the VIP by a failure. `isSilent` marks a live host that ignored ARP, and so may fail again at once. */
  recordFailure(ip: Ip, now: Instant, isSilent = false, host = ANY_HOST): void {
    const damper = this.#damperOf(ip, host, now) ?? new FlapDamper(FAILBACK_DAMPING);
    damper.recordFlap(isSilent);
    damper.stableSince = after(now, damper.delay);
    const current = [...(this.#dampers.get(ip) ?? [])].filter(([, other]) => !other.hasExpired(now));
    this.#dampers.set(ip, new Map(current).set(host, damper));
  }

  /** The failures that still count, for the next lbd process. */
  saved(now: Instant): readonly SavedFailback[] {
    return [...this.#dampers].flatMap(([ip, byHost]) =>
      [...byHost]
        .filter(([, damper]) => !damper.hasExpired(now))
        .map(([host, { flaps, delay, stableSince }]) => {
          return {
            ip,
            host,
            flaps,
            isAtMaxDelay: delay === MAX_FAILBACK_WAIT_MS,
            failedAt: after(stableSince, -delay),
          };
        }),
    );
  }

  restore(saved: readonly SavedFailback[]): void {
    for (const { ip, host, flaps, isAtMaxDelay, failedAt } of saved) {
      const damper = new FlapDamper(FAILBACK_DAMPING);
      damper.flaps = flaps - 1;
      this.#dampers.set(ip, new Map(this.#dampers.get(ip)).set(host, damper));
      this.recordFailure(ip, failedAt, isAtMaxDelay, host);
    }
  }

  /** When to hand the VIP back to the preferred `host`. The wait restarts for another host, and after `reset()`. */
  failbackAt(ip: Ip, host: string, now: Instant): Instant {
    return after(
      this.#waitingSince(ip, host, now),
      this.#damperOf(ip, host, now)?.delay ?? LABEL_CHANGE_DELAY_MS,
    );
  }

  /** When to withdraw a VIP whose selector no longer matches this host. */
  withdrawAt(ip: Ip, now: Instant): Instant {
    return after(this.#waitingSince(ip, undefined, now), LABEL_CHANGE_DELAY_MS);
  }

  /** When an unproven owner hands the VIP over. It is probably dead here, so no damper or change of the standby adds to the wait. */
  bootHandOverAt(ip: Ip, now: Instant): Instant {
    return after(this.#waitingSince(ip, undefined, now), BOOT_HAND_OVER_DELAY_MS);
  }

  /** When a cordoned owner hands the VIP to `host`: at once, before evicted pods' clients reconnect, unless `host` has failed with it. */
  cordonHandOverAt(ip: Ip, host: string, now: Instant): Instant {
    return this.#damperOf(ip, host, now) === undefined ? now : this.failbackAt(ip, host, now);
  }

  /** The remaining failback delay, for status output; undefined unless the VIP is waiting to return to a preferred host. */
  damperStatus(ip: Ip, now: Instant): DamperStatus | undefined {
    const host = this.#pendingMoves.get(ip)?.host;
    if (host === undefined) return undefined;
    const remainingMs = this.failbackAt(ip, host, now) - now;
    const flaps = this.#damperOf(ip, host, now)?.flaps ?? 0;
    return remainingMs > 0 ? { kind: 'failback', flaps, remainingMs } : undefined;
  }

  /** Ends the wait of each VIP that is returning to a preferred host. The failures still count. */
  skipDelays(now: Instant): void {
    for (const [ip, { host }] of this.#pendingMoves)
      if (host !== undefined) this.#pendingMoves.set(ip, { host, since: after(now, -MAX_FAILBACK_WAIT_MS) });
  }

  /** Cancels the VIP's pending failback or withdrawal, because this host no longer has a reason to release it. */
  reset(ip: Ip): void {
    this.#pendingMoves.delete(ip);
  }

  forget(ip: Ip): void {
    this.#pendingMoves.delete(ip);
    this.#dampers.delete(ip);
  }

  #waitingSince(ip: Ip, host: string | undefined, now: Instant): Instant {
    const wait = this.#pendingMoves.get(ip);
    if (wait !== undefined && wait.host === host) return wait.since;
    this.#pendingMoves.set(ip, { host, since: now });
    return now;
  }

  #damperOf(ip: Ip, host: string, now: Instant): FlapDamper | undefined {
    const damper = this.#dampers.get(ip)?.get(host);
    return damper?.hasExpired(now) ? undefined : damper;
  }
}
