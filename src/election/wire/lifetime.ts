import { RENEWALS_PER_LIFETIME } from '../../iface/types.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';

/**
 * When the lifetimes of a host's addresses end. All hosts know how often lbd renews addresses, so a host tells
 * only what differs from that.
 */

/**
 * The kernel checks its addresses once a second at most, and every two minutes at least (ADDR_CHECK_FREQUENCY in
 * include/net/addrconf.h). Its timers are late by up to an eighth of their time (kernel/time/timer.c).
 */
const REMOVAL_LATE_MS = 1_500;
const LONGEST_TIMER_MS = 120_000;
const TIMER_LATE_SHARE = 1 / 8;

/** How long after its lifetime of `lifetimeMs` an address may still be in the kernel. */
export function removalLateMs(lifetimeMs: number): number {
  return REMOVAL_LATE_MS + Math.min(lifetimeMs, LONGEST_TIMER_MS) * TIMER_LATE_SHARE;
}

/** What a host reported at the time `at`: unless renewed, its addresses end at `endsAt`. */
export type AdvertisedLifetime = { readonly endsAt: Instant; readonly at: Instant };

/** Two readings of the same end differ by less than this. */
const TOLERANCE_MS = 20;
/** How long a renewal takes on a busy host. */
const RENEWAL_LATE_MS = 50;

/** The end of the last lifetime of a host that was heard until `heardAt`, with the renewals that were due since its report. */
export function lifetimeEndBy(heardAt: Instant, advertised: AdvertisedLifetime, lifetimeMs: number): Instant {
  if (advertised.endsAt === NEVER || lifetimeMs === 0) return advertised.endsAt;
  const everyMs = lifetimeMs / RENEWALS_PER_LIFETIME;
  const dueBy = (at: Instant): number => Math.floor((at - advertised.endsAt + lifetimeMs) / everyMs);
  return after(advertised.endsAt, Math.max(0, dueBy(heardAt) - dueBy(advertised.at)) * everyMs);
}

/** Whether a host that got the report `advertised` still computes `endsAt` from it. Undefined: there are no addresses. */
export function isAsAdvertised(
  endsAt: Instant | undefined,
  advertised: AdvertisedLifetime | undefined,
  lifetimeMs: number,
  now: Instant,
): boolean {
  if (endsAt === undefined || advertised === undefined || endsAt === NEVER)
    return endsAt === advertised?.endsAt;
  const isNear = (at: Instant): boolean =>
    Math.abs(lifetimeEndBy(at, advertised, lifetimeMs) - endsAt) <= TOLERANCE_MS;
  return isNear(now) || isNear(after(now, -RENEWAL_LATE_MS));
}
