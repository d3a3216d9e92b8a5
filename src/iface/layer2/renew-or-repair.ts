import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { Adopted } from '../programming/kernel-addresses.ts';
import type { Held } from './layer2-types.ts';
import { renewDeadline } from './lifetime.ts';
import { nextRepairAt, repairedAgain } from './repair-backoff.ts';

/**
 * The delay before lbd re-adds a missing secondary address. Without `promote_secondaries`, the kernel removes and reports a subnet's
 * secondaries just before the primary. A VIP re-added in between would become primary, and the host's own address secondary.
 */
const OWN_GOES_MS = 20;

/** The tolerance when comparing lifetimes. The kernel counts whole seconds, and lbd reads notifications slightly late. */
const LIFETIME_SLACK_MS = 2_000;

/** What a held VIP needs before its next regular renewal. `lost` means that it is too late to renew, so the VIP must be reacquired. */
export type RenewOrRepair =
  | { readonly kind: 'nothing' | 'renew' | 'restore' | 'repair' | 'lost' }
  | { readonly kind: 'wait'; readonly until: Instant };

/**
 * Compares a held VIP with the kernel's address. Returns `repair` if another program removed it, `restore` if another program changed
 * it, and `renew` if the last renewal failed or the VIP must switch between permanent and expiring.
 */
export function upkeepOf(
  entry: Held,
  present: Adopted | undefined,
  isShared: boolean,
  lifetimeMs: number,
  now: Instant,
): RenewOrRepair {
  if (present !== undefined) entry.missingSince = undefined;
  if (present !== undefined && !isChanged(entry, present, lifetimeMs, now)) {
    const isOfKind = (present.validUntil === NEVER) === (lifetimeMs === 0);
    return { kind: isOfKind && entry.failure === undefined ? 'nothing' : 'renew' };
  }
  if (now >= renewDeadline(entry)) return { kind: 'lost' };
  if (present === undefined) entry.missingSince ??= now;
  const until = Math.max(
    entry.lastRepair === undefined ? now : nextRepairAt(entry.lastRepair),
    present === undefined && isShared ? after(entry.missingSince ?? now, OWN_GOES_MS) : now,
  ) as Instant;
  if (now < until) return { kind: 'wait', until };
  return { kind: present === undefined ? 'repair' : 'restore' };
}

/** Records that a repair of a held VIP has started. */
export function countRepair(entry: Held, now: Instant): void {
  entry.lastRepair = repairedAgain(entry.lastRepair, now);
  entry.isRepairing = true;
  entry.repairs += 1;
}

/**
 * Records that the kernel has confirmed a request. A repair's backoff starts now, which in a batch of thousands is long after the request.
 */
export function countDone(entry: Held, now: Instant): void {
  if (entry.isRepairing && entry.lastRepair !== undefined)
    entry.lastRepair = { ...entry.lastRepair, at: now };
  entry.isRepairing = false;
}

function isChanged(entry: Held, present: Adopted, lifetimeMs: number, now: Instant): boolean {
  if (present.isAltered === true || present.mustBeReadded === true) return true;
  const given = entry.validUntil;
  if (present.validUntil === NEVER) return given !== NEVER && lifetimeMs !== 0;
  if (given === NEVER) return lifetimeMs === 0;
  // A longer lifetime would outlive a dead daemon, and a shorter one would expire before its renewal. The accepted range also covers
  // a renewal in flight, whose lifetime may differ from the last one.
  const earliest = Math.min(given, after(now, lifetimeMs));
  const latest = Math.max(given, after(now, lifetimeMs));
  return present.validUntil > latest + LIFETIME_SLACK_MS || present.validUntil < earliest - LIFETIME_SLACK_MS;
}
