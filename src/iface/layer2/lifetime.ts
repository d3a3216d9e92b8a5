/**
 * Kernel lifetimes are a dead man's switch (safety rule 2): the kernel removes a VIP that lbd stops renewing. lbd renews after a
 * quarter of the lifetime, and retries on failure. It never renews after half of the lifetime, because RTM_NEWADDR with NLM_F_REPLACE
 * recreates a missing address (inet_rtm_newaddr in net/ipv4/devinet.c), and an expired VIP may have a new owner.
 */

import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { RENEWALS_PER_LIFETIME } from '../types.ts';
import type { HeldVip, NicAndPrefix } from './layer2-types.ts';

/** A VIP is renewed when this fraction of its kernel lifetime has passed. */
const RENEW_FRACTION = 1 / RENEWALS_PER_LIFETIME;
/** The fraction of a CPU core that renewing VIPs may use. To stay below it, lbd gives many VIPs a longer lifetime (ADR 8). */
const MAX_RENEWAL_CPU_SHARE = 0.04;
/** CPU time of one renewal, in the kernel and in lbd. */
const RENEWAL_CPU_MS = 0.05;
/** The extra CPU time of an IPv6 renewal for each IPv6 address on the host. The kernel iterates over all (addrconf_verify_rtnl). */
const V6_CPU_MS_PER_ADDRESS = 0.0004;
/** The upper limit when lbd extends the kernel lifetime for many VIPs. It bounds how long a dead daemon's VIPs stay. */
const MAX_EXTENDED_LIFETIME_MS = 3_600_000;
const RENEW_DEADLINE_FRACTION = 0.5;
const RENEW_RETRY_FRACTION = 1 / 32;
const MIN_RETRY_MS = 250;

/** The number of VIPs to renew, by family. `hostV6Count` counts all IPv6 addresses on the host, including its own and routed VIPs. */
export type RenewalLoad = { readonly v4: number; readonly v6: number; readonly hostV6Count: number };

/** The CPU time needed to renew all VIPs once. */
export function renewalCostMs({ v4, v6, hostV6Count }: RenewalLoad): number {
  return (v4 + v6) * RENEWAL_CPU_MS + v6 * hostV6Count * V6_CPU_MS_PER_ADDRESS;
}

/** The kernel lifetime for VIPs: `configuredMs`, or a multiple of it if renewals would use too much CPU time. 0 means permanent. */
export function lifetimeFor(configuredMs: number, load: RenewalLoad): number {
  if (configuredMs === 0) return 0;
  const neededMs = renewalCostMs(load) / (MAX_RENEWAL_CPU_SHARE * RENEW_FRACTION);
  const grownMs = Math.ceil(neededMs / configuredMs) * configuredMs;
  return Math.max(configuredMs, Math.min(grownMs, MAX_EXTENDED_LIFETIME_MS));
}

/** The initial state of a VIP that this host has just added or adopted. */
export function newHeldVip(target: NicAndPrefix, validUntil: Instant, now: Instant): HeldVip {
  return {
    status: 'held',
    target,
    since: now,
    validUntil,
    renewedAt: now,
    graceUntil: undefined,
    suspendReason: undefined,
    prefixChange: undefined,
    conflict: undefined,
    conflictingMember: undefined,
    renewError: undefined,
    repairs: 0,
    missingSince: undefined,
    lastRepair: undefined,
    isRepairing: false,
  };
}

/** When VIPs that were renewed at `now` must be renewed again; `NEVER` for permanent VIPs. */
export function nextRenewalAt(now: Instant, lifetimeMs: number): Instant {
  return lifetimeMs === 0 ? NEVER : after(now, lifetimeMs * RENEW_FRACTION);
}

/** When to first renew a VIP that lbd has added. Its own lifetime is shorter than `lifetimeMs` if that grew while the request waited. */
export function addedRenewalAt(now: Instant, validUntil: Instant, lifetimeMs: number): Instant {
  return earliest(nextRenewalAt(now, lifetimeMs), after(now, (validUntil - now) * RENEW_FRACTION));
}

/** When to first renew a VIP that lbd found in the kernel. The renewal waits if half the lifetime is left, so restarts write little. */
export function adoptedRenewalAt(now: Instant, validUntil: Instant, lifetimeMs: number): Instant {
  const remainingMs = validUntil - now;
  const isFresh = remainingMs >= lifetimeMs / 2 && validUntil !== NEVER;
  return isFresh ? after(now, remainingMs * RENEW_FRACTION) : now;
}

/** The last moment at which lbd may renew a VIP: halfway through the lifetime that it had at its last renewal or adoption. */
export function renewDeadline({ validUntil, renewedAt }: HeldVip): Instant {
  return validUntil === NEVER ? NEVER : after(renewedAt, (validUntil - renewedAt) * RENEW_DEADLINE_FRACTION);
}

export function renewRetryMs(lifetimeMs: number): number {
  return Math.max(MIN_RETRY_MS, lifetimeMs * RENEW_RETRY_FRACTION);
}
