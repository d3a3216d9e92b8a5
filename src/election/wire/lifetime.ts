import { RENEWALS_PER_LIFETIME } from '../../iface/types.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';

/** Predicts when another host's VIPs expire. All hosts know the renewal interval, so a host advertises only deviations from it. */

/**
 * The kernel checks address lifetimes every 1 s to 2 min (ADDR_CHECK_FREQUENCY in include/net/addrconf.h), and its timers are late by
 * up to an eighth (kernel/time/timer.c).
 */
const REMOVAL_DELAY_MS = 1_500;
const MAX_KERNEL_TIMER_MS = 120_000;
const TIMER_LATE_SHARE = 1 / 8;

/** How long after the end of its lifetime a VIP may still be in the kernel. */
export function removalLateMs(lifetimeMs: number): number {
  return REMOVAL_DELAY_MS + Math.min(lifetimeMs, MAX_KERNEL_TIMER_MS) * TIMER_LATE_SHARE;
}

/** A host's report, made at the time `at`, that its VIPs expire at `endsAt` unless they are renewed. */
export type AdvertisedLifetime = { readonly endsAt: Instant; readonly at: Instant };

/** Two readings of the same expiry time differ by less than this. */
const TOLERANCE_MS = 20;
/** How long a renewal takes on a busy host. */
const RENEWAL_DELAY_MS = 50;

/** When the VIPs of a host that was last seen at `lastSeenAt` expire, including the renewals that were due since its report. */
export function lifetimeEndBy(
  lastSeenAt: Instant,
  advertised: AdvertisedLifetime,
  lifetimeMs: number,
): Instant {
  if (advertised.endsAt === NEVER || lifetimeMs === 0) return advertised.endsAt;
  const everyMs = lifetimeMs / RENEWALS_PER_LIFETIME;
  const renewalsDueBy = (at: Instant): number => Math.floor((at - advertised.endsAt + lifetimeMs) / everyMs);
  return after(
    advertised.endsAt,
    Math.max(0, renewalsDueBy(lastSeenAt) - renewalsDueBy(advertised.at)) * everyMs,
  );
}

/** Whether a peer that received `advertised` still predicts the real expiry `endsAt`. Undefined means that there are no VIPs. */
export function isAsAdvertised(
  endsAt: Instant | undefined,
  advertised: AdvertisedLifetime | undefined,
  lifetimeMs: number,
  now: Instant,
): boolean {
  if (endsAt === undefined || advertised === undefined || endsAt === NEVER)
    return endsAt === advertised?.endsAt;
  const isPredictedAt = (at: Instant): boolean =>
    Math.abs(lifetimeEndBy(at, advertised, lifetimeMs) - endsAt) <= TOLERANCE_MS;
  return isPredictedAt(now) || isPredictedAt(after(now, -RENEWAL_DELAY_MS));
}
