import type { Mac } from '../../lib/mac.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { ConflictingMachine, HeldVip } from './layer2-types.ts';

/** Advice for the operator when a machine outside the cluster also answers ARP or NDP for a VIP. */
export const CONFLICT_ADVICE =
  'if that machine runs lbd in this cluster, open the gossip port; otherwise ' +
  'remove the address from that machine; if it is a host of another cluster with the same pool, separate the pools, ' +
  'then request a different VIP for the Service (annotation lbd.io/addresses)';

/** RFC 5227 2.4 (b): an address is defended at most once in DEFEND_INTERVAL. */
export const DEFEND_INTERVAL_MS = 10_000;
/** If a machine that conflicts with a held VIP is silent for this long, lbd logs its next ARP or NDP frame as a new conflict. */
const CONFLICT_REPORT_AGAIN_MS = 60_000;
/** lbd probes a conflicting machine that has sent nothing for this long, because it may still have the address without showing it. */
export const CONFLICT_RECHECK_MS = 20_000;
/** The delay before an unanswered probe to a conflicting machine is repeated. */
const CONFLICT_PROBE_TIMEOUT_MS = 1_000;
/** After this many unanswered probes, a conflicting machine is assumed to have released the address. */
const MAX_CONFLICT_PROBES = 3;

/** How long a conflict with another member over a held VIP stays active after that member's last ARP or NDP frame. */
export const MEMBER_CONFLICT_VALID_MS = 2_000;

/** A conflict with another member is reported again after this gap between its ARP or NDP frames, as gossip messages may get lost. */
const MEMBER_CONFLICT_REPORT_MS = 200;

/** A conflict without such a gap is reported once more after this time, because the log may have taken it for a planned overlap. */
const LASTING_MEMBER_CONFLICT_MS = 2_000;

/** Records that a machine outside the cluster uses a held VIP. Returns whether to send a defending announcement, and whether to log. */
export function defendAddress(
  vip: HeldVip,
  mac: Mac,
  now: Instant,
): { readonly defend: boolean; readonly report: boolean } {
  const { conflict } = vip;
  const defendedAt = conflict?.defendedAt;
  const isRateLimited = defendedAt !== undefined && now < after(defendedAt, DEFEND_INTERVAL_MS);
  const isNewConflict = conflict?.mac !== mac || now > after(conflict.lastSeenAt, CONFLICT_REPORT_AGAIN_MS);
  // Report a new conflicting MAC at most once per defence interval, so that forged ARP or NDP frames cannot flood the log.
  const reportedMac = isRateLimited ? (conflict?.mac ?? mac) : mac;
  vip.conflict = {
    mac: reportedMac,
    lastSeenAt: now,
    defendedAt: isRateLimited ? defendedAt : now,
    unansweredProbes: 0,
  };
  return { defend: !isRateLimited, report: !isRateLimited && isNewConflict };
}

/** Whether a machine outside the cluster is believed to be using this held VIP. */
export function hasConflict({ conflict }: HeldVip): boolean {
  return conflict !== undefined && conflict.unansweredProbes <= MAX_CONFLICT_PROBES;
}

/** What to do next about a machine outside the cluster that uses a held VIP: wait, probe it (`ask`), or consider it gone. */
export type ConflictAction =
  | { readonly kind: 'wait'; readonly until: Instant }
  | { readonly kind: 'ask'; readonly to: Mac; readonly until: Instant }
  /** The machine has released the address. Clients may still have its MAC cached, and routers keep it for hours. */
  | { readonly kind: 'gone' };

/** Decides whether to probe a conflicting machine that went quiet. `takeProbe` returns false if the probe rate limit is reached. */
export function recheckConflict(
  vip: HeldVip,
  conflict: ConflictingMachine,
  now: Instant,
  takeProbe: () => boolean,
): ConflictAction {
  const probeAt = after(conflict.lastSeenAt, CONFLICT_RECHECK_MS);
  if (now < probeAt) return { kind: 'wait', until: probeAt };
  vip.conflict = { ...conflict, unansweredProbes: conflict.unansweredProbes + 1 };
  if (!hasConflict(vip)) return { kind: 'gone' };
  if (!takeProbe()) {
    vip.conflict = conflict;
    return { kind: 'wait', until: after(now, CONFLICT_PROBE_TIMEOUT_MS) };
  }
  return { kind: 'ask', to: conflict.mac, until: after(now, CONFLICT_PROBE_TIMEOUT_MS) };
}

/** Records that another member sent an ARP or NDP frame for a VIP that this host holds. Returns whether to report the conflict. */
export function recordMemberConflict(vip: HeldVip, mac: Mac, now: Instant): boolean {
  const { conflictingMember } = vip;
  const isOngoing =
    conflictingMember?.mac === mac && now <= after(conflictingMember.lastSeenAt, MEMBER_CONFLICT_VALID_MS);
  vip.conflictingMember = { mac, since: isOngoing ? conflictingMember.since : now, lastSeenAt: now };
  if (!isOngoing) return true;
  const { since, lastSeenAt } = conflictingMember;
  const lastingAt = after(since, LASTING_MEMBER_CONFLICT_MS);
  const hasBecomeLasting = lastSeenAt < lastingAt && now >= lastingAt;
  return hasBecomeLasting || now > after(lastSeenAt, MEMBER_CONFLICT_REPORT_MS);
}
