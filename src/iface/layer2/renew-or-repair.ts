import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { KernelVip } from '../programming/kernel-addresses.ts';
import type { HeldVip } from './layer2-types.ts';
import { renewDeadline } from './lifetime.ts';
import { backoffAfterRepair, nextRepairAt } from './repair-backoff.ts';

/**
 * The delay before lbd re-adds a missing secondary address. Without `promote_secondaries`, the kernel removes and reports a subnet's
 * secondaries just before the primary. A VIP re-added in between would become primary, and the host's own address secondary.
 */
const SECONDARY_READD_DELAY_MS = 20;

/** The tolerance when comparing address lifetimes. The kernel counts whole seconds, and lbd reads notifications slightly late. */
const LIFETIME_SLACK_MS = 2_000;

/** What a held VIP needs before its next regular renewal. `lost` means that it is too late to renew, so the VIP must be reacquired. */
export type RenewOrRepair =
  | { readonly kind: 'nothing' | 'renew' | 'restore' | 'repair' | 'lost' }
  | { readonly kind: 'wait'; readonly until: Instant };

/**
 * Compares a held VIP with the kernel's address. Returns `repair` if another program removed it, `restore` if another program changed
 * it, and `renew` if the last renewal failed or the VIP must switch between permanent and expiring.
 */
export function maintenanceFor(
  vip: Readonly<HeldVip>,
  inKernel: KernelVip | undefined,
  isSecondary: boolean,
  lifetimeMs: number,
  now: Instant,
): RenewOrRepair {
  if (inKernel !== undefined && !isChanged(vip, inKernel, lifetimeMs, now)) {
    const hasRightPermanence = (inKernel.validUntil === NEVER) === (lifetimeMs === 0);
    return { kind: hasRightPermanence && vip.renewError === undefined ? 'nothing' : 'renew' };
  }
  if (now >= renewDeadline(vip)) return { kind: 'lost' };
  const until = Math.max(
    vip.lastRepair === undefined ? now : nextRepairAt(vip.lastRepair),
    inKernel === undefined && isSecondary ? after(vip.missingSince ?? now, SECONDARY_READD_DELAY_MS) : now,
  ) as Instant;
  if (now < until) return { kind: 'wait', until };
  return { kind: inKernel === undefined ? 'repair' : 'restore' };
}

export function recordRepair(vip: HeldVip, now: Instant): void {
  vip.lastRepair = backoffAfterRepair(vip.lastRepair, now);
  vip.isRepairing = true;
  vip.repairs += 1;
}

/** Restarts the repair backoff when the kernel accepts a VIP's repair. With thousands of VIPs, that can be long after the request. */
export function recordKernelAck(vip: HeldVip, now: Instant): void {
  if (vip.isRepairing && vip.lastRepair !== undefined) vip.lastRepair = { ...vip.lastRepair, at: now };
  vip.isRepairing = false;
}

function isChanged(vip: HeldVip, inKernel: KernelVip, lifetimeMs: number, now: Instant): boolean {
  if (inKernel.isAltered === true || inKernel.mustBeReadded === true) return true;
  const expectedUntil = vip.validUntil;
  if (inKernel.validUntil === NEVER) return expectedUntil !== NEVER && lifetimeMs !== 0;
  if (expectedUntil === NEVER) return lifetimeMs === 0;
  // Detect a changed lifetime: if longer, the VIP would outlive a dead daemon; if shorter, it would expire before its renewal. The
  // accepted range also covers a renewal in flight, whose lifetime may differ from the last one.
  const minExpiry = Math.min(expectedUntil, after(now, lifetimeMs));
  const maxExpiry = Math.max(expectedUntil, after(now, lifetimeMs));
  return (
    inKernel.validUntil > maxExpiry + LIFETIME_SLACK_MS || inKernel.validUntil < minExpiry - LIFETIME_SLACK_MS
  );
}
