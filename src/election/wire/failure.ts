import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { KeyMismatch, MemberFailure } from '../types.ts';
import type { FailureUpdate } from './message.ts';

/** The text for each reason why a member counts as gone. */
export const FAILURE_TEXTS: Readonly<Record<MemberFailure['why'] | KeyMismatch, string>> = {
  silent: 'it sends no heartbeats',
  'process-gone': 'its lbd exited',
  // Every clean exit that leaves VIPs in the kernel is announced as `restarting`, even before a power-off.
  restarting: 'its lbd shut down and has not rejoined',
  isolated: 'it reports that it is isolated',
  'refuses-key': "it refuses this host's key",
  refused: 'its gossip is rejected here',
};

/** Whether the reason says that the member's lbd has exited. Its host may well be up. */
export function isExit(why: string | undefined): boolean {
  return why === 'process-gone' || why === 'restarting';
}

export const DEPARTURE_TEXTS = {
  stopped: 'its lbd was stopped',
  removed: 'it became unreachable and was then removed',
  gone: 'it has left the cluster',
} as const;

/**
 * How a member came to the state `left`. Gossip has one state for a member that leaves and for a dead one that another host removes, so
 * this goes by its last metadata and by `why` it failed. A member drains before it leaves, unless it runs in a terminal.
 */
export function departureOf(
  { drained, isStopping }: { readonly drained: boolean; readonly isStopping?: boolean | undefined },
  why: string | undefined,
): keyof typeof DEPARTURE_TEXTS {
  if (isStopping === true || isExit(why)) return 'stopped';
  if (why === 'silent' || why === 'isolated') return 'removed';
  return drained ? 'stopped' : 'gone';
}

/** Converts a failure report for sending: its timestamps become durations, because the receiver has another clock. */
export function toFailureUpdate(failure: MemberFailure, now: Instant): FailureUpdate {
  const { why, lastSeenAt, lifetimeEndsAt } = failure;
  return {
    why,
    silentMs: Math.max(0, now - lastSeenAt),
    lifetimeLeftMs: lifetimeEndsAt === NEVER ? undefined : Math.max(0, lifetimeEndsAt - now),
  };
}

/** Converts a received failure report to this host's clock. Network delay can only postpone the failover, never advance it. */
export function fromFailureUpdate(update: FailureUpdate, now: Instant): MemberFailure {
  const { why, silentMs, lifetimeLeftMs } = update;
  const lifetimeEndsAt = lifetimeLeftMs === undefined ? NEVER : after(now, lifetimeLeftMs);
  return { why, lastSeenAt: after(now, -silentMs), lifetimeEndsAt };
}

/** Which reason wins when failure reports differ: the higher number. A host's own announcement beats a closed connection or silence. */
const REASON_RANK: Readonly<Record<MemberFailure['why'], number>> = {
  silent: 0,
  'process-gone': 1,
  isolated: 2,
  restarting: 3,
};

/** Two neighbours time the same failure slightly differently. Reports that differ by at most this much count as equal. */
export const FAILURE_TOLERANCE_MS = 20;

export function isSameFailure(left: MemberFailure | undefined, right: MemberFailure | undefined): boolean {
  if (left === right) return true;
  if (left === undefined || right === undefined) return false;
  return (
    isWithinTolerance(left.lastSeenAt, right.lastSeenAt) &&
    isWithinTolerance(left.lifetimeEndsAt, right.lifetimeEndsAt)
  );
}

function isWithinTolerance(left: Instant, right: Instant): boolean {
  return left === right || Math.abs(left - right) <= FAILURE_TOLERANCE_MS;
}

/** Merges two reports of a member's failure, in any order. The later times win, because some host saw the member until then. */
export function mergeFailures(
  current: MemberFailure | undefined,
  received: MemberFailure,
  now: Instant,
): MemberFailure {
  if (current === undefined) return received;
  const why = REASON_RANK[current.why] >= REASON_RANK[received.why] ? current.why : received.why;
  const lastSeenAt = current.lastSeenAt > received.lastSeenAt ? current.lastSeenAt : received.lastSeenAt;
  // Ignore a received VIP expiry that is already past: it is sent as "0 ms left", which does not say when the VIPs expired.
  const isLater = received.lifetimeEndsAt > now && received.lifetimeEndsAt > current.lifetimeEndsAt;
  const lifetimeEndsAt = isLater ? received.lifetimeEndsAt : current.lifetimeEndsAt;
  return { why, lastSeenAt, lifetimeEndsAt };
}
