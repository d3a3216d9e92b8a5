/** Predicts when another host's VIPs expire in its kernel. Hosts renew on a known schedule, and advertise only deviations from it. */

import { RENEWALS_PER_LIFETIME } from '../../iface/types.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Base delay until the kernel removes an expired address. It checks lifetimes every 1 s to 2 min (ADDR_CHECK_FREQUENCY in
 * include/net/addrconf.h), and its timers are late by up to an eighth (kernel/time/timer.c).
 */
const REMOVAL_DELAY_MS = 1_500;
const MAX_KERNEL_TIMER_MS = 120_000;
const TIMER_LATE_SHARE = 1 / 8;

/** How long after the end of its lifetime a VIP may still be in the kernel. */
export function maxRemovalDelayMs(lifetimeMs: number): number {
  return REMOVAL_DELAY_MS + Math.min(lifetimeMs, MAX_KERNEL_TIMER_MS) * TIMER_LATE_SHARE;
}

/** A host's report, made at the time `at`, that its VIPs expire at `endsAt` unless they are renewed. */
export type AdvertisedLifetime = { readonly endsAt: Instant; readonly at: Instant };

/** The tolerance when a predicted VIP expiry time is compared with the real one. */
const EXPIRY_TOLERANCE_MS = 20;
/** How much later than scheduled a busy host may renew its VIPs' kernel lifetime. */
const RENEWAL_DELAY_MS = 50;

/** Predicts when a host's VIPs expire. Starts from the `advertised` expiry, and adds the renewals that were due until `lastSeenAt`. */
export function predictedExpiry(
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

/** Whether our VIPs' real expiry `endsAt` matches what peers predict from our last heartbeat. Undefined means that we have no VIPs. */
export function isAsAdvertised(
  endsAt: Instant | undefined,
  advertised: AdvertisedLifetime | undefined,
  lifetimeMs: number,
  now: Instant,
): boolean {
  if (endsAt === undefined || advertised === undefined || endsAt === NEVER)
    return endsAt === advertised?.endsAt;
  const isPredictedAt = (at: Instant): boolean =>
    Math.abs(predictedExpiry(at, advertised, lifetimeMs) - endsAt) <= EXPIRY_TOLERANCE_MS;
  return isPredictedAt(now) || isPredictedAt(after(now, -RENEWAL_DELAY_MS));
}
