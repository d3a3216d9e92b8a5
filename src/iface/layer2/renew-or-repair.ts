import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { Adopted } from '../programming/kernel-addresses.ts';
import type { Held } from './layer2-types.ts';
import { renewDeadline } from './lifetime.ts';
import { nextRepairAt, repairedAgain } from './repair-backoff.ts';

/**
 * How long lbd waits before it puts back a missing secondary address. Without `promote_secondaries` the kernel removes the
 * secondary addresses of a subnet right before the primary one, and reports them in that order. If lbd put its address back
 * in between, it would become the primary one, and the host's own would come back as a secondary one.
 */
const OWN_GOES_MS = 20;

/** The kernel counts whole seconds, and lbd reads a notification a moment late. */
const LIFETIME_SLACK_MS = 2_000;

/** What a held address needs now, before its next regular renewal. `lost`: it is too late to renew; take the address anew. */
export type RenewOrRepair =
  | { readonly kind: 'nothing' | 'renew' | 'restore' | 'repair' | 'lost' }
  | { readonly kind: 'wait'; readonly until: Instant };

/**
 * Compares a held address with what the kernel has.
 * `repair`: another program removed it before its time was up.
 * `restore`: another program changed its lifetime or other properties.
 * `renew`: the last renewal failed, or the address is permanent and should not be, or the reverse.
 * `isShared`: it has the prefix length of the host's own subnet.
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

/** Counts one more repair, of whatever kind. */
export function countRepair(entry: Held, now: Instant): void {
  entry.lastRepair = repairedAgain(entry.lastRepair, now);
  entry.isRepairing = true;
  entry.repairs += 1;
}

/**
 * The kernel has done what lbd last asked for. The pause counts from now, because nobody can undo a repair earlier. With
 * thousands in a batch that is much later.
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
  // Longer than lbd gave it: it would outlive a dead daemon. Shorter: it would expire before its renewal. The range
  // includes the lifetime that lbd is just giving it, which may be longer or shorter than the last.
  const earliest = Math.min(given, after(now, lifetimeMs));
  const latest = Math.max(given, after(now, lifetimeMs));
  return present.validUntil > latest + LIFETIME_SLACK_MS || present.validUntil < earliest - LIFETIME_SLACK_MS;
}
