import type { PreviousOwner } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/** State and timers of a failover group: the VIPs of one previous owner on one NIC. `failover-probes.ts` has the state machine. */

export const FAILOVER_PROBES = 3;
export const FAILOVER_PROBE_INTERVAL_MS = 15;
/** The duration of a whole failover probe series. */
export const FAILOVER_PROBING_MS = FAILOVER_PROBES * FAILOVER_PROBE_INTERVAL_MS;
const POLL_INTERVAL_MS = 50;
/** The poll interval while the previous owner's kernel lifetime runs out. Heartbeats give the expiry time to within a few ms. */
const EXPIRY_POLL_INTERVAL_MS = 5;
export const EXPIRY_MARGIN_MS = 100;
/**
 * The reply timeout of a poll. Near the lifetime's expiry, a late reply only costs one broadcast, which the kernel also answers. The
 * outage that clients see is one poll interval, plus this timeout, plus `EXPIRY_RECHECK_MS`.
 */
export const POLL_TIMEOUT_MS = 10;
const EXPIRY_POLL_TIMEOUT_MS = 5;
/**
 * After a missed poll near the lifetime's expiry, lbd repeats the poll with a broadcast probe, then sends another broadcast. If there
 * is no reply within this time, the previous owner has dropped the VIP.
 */
const EXPIRY_RECHECK_MS = 16;
const EXPIRY_RECHECK_PROBES = 2;
/**
 * How many VIPs to sample near the lifetime's expiry. The kernel takes a few ms to remove hundreds of addresses. Those renewed more
 * than 20 ms after the first may be removed a second later (ADDRCONF_TIMER_FUZZ_MINUS in include/net/addrconf.h).
 */
export const EXPIRY_SAMPLES = 64;
/** If the previous owner still answers for some VIPs this long after dropping another, lbd probes each VIP individually. */
const PARTIAL_EXPIRY_MS = 50;
/** The number of probes after a missed poll. Enough that packet loss during 30 s of polling is not mistaken for silence. */
const RECHECK_PROBES = 5;
const HOST_POLL_INTERVAL_MS = 50;
/** As high as `RECHECK_PROBES`, so that lost frames do not look like a switch that answers for a dead host. */
const MAX_HOST_MISSES = 5;
const PROXY_POLL_INTERVAL_MS = 250;
/** While no machine replies at all, the delay between probes is this fraction of the time spent probing so far. */
const ISOLATED_BACKOFF_FRACTION = 0.06;
const MAX_ISOLATED_BACKOFF_MS = 300;
const PROXY_GRACE_MS = 1_000;

export type Phase =
  | {
      readonly status: 'probing';
      readonly probeCount: number;
      readonly intervalMs: number;
      /** When the first probe was sent. A reply to any frame sent since then proves that this host has connectivity. */
      startedAt: Instant | undefined;
      /** True if this host's connectivity was proven before the last probe, or if no other host on the segment could prove it. */
      hasConnectivity: boolean;
      /** The number of extra probes sent because connectivity was not proven. */
      extraProbes: number;
      sentCount: number;
      nextAt: Instant;
    }
  /** `sentAt` is when the outstanding poll for `sample` was sent, if there is one. */
  | { readonly status: 'polling'; sample: Ip; sentAt: Instant | undefined; nextAt: Instant }
  | { readonly status: 'yielding'; readonly until: Instant };

export type ProbingPhase = Extract<Phase, { status: 'probing' }>;
export type PollingPhase = Extract<Phase, { status: 'polling' }>;

export type Group = {
  readonly key: string;
  readonly ifIndex: IfIndex;
  previousOwner: PreviousOwner;
  /** The waiting VIPs, and when each joined. `NEVER` marks a VIP that a third machine has claimed, which the samples cannot clear. */
  readonly waiting: Map<Ip, Instant>;
  /** The waiting VIPs that lbd probes on behalf of the whole group. */
  readonly samples: Set<Ip>;
  phase: Phase;
  /** When the previous owner first replied for one of the VIPs. */
  servedSince: Instant | undefined;
  /** The state of the polls for the previous owner's node IP, which show whether that host is still up. */
  readonly hostPoll: { isPending: boolean; misses: number; nextAt: Instant };
  /** When the previous owner last replied, for a VIP or for its node IP. */
  lastReplyAt: Instant | undefined;
  /** When the previous owner last missed a poll for a VIP. */
  lastMissAt: Instant | undefined;
  /** The first VIP that the previous owner stopped answering for while it still answered for others. */
  firstExpired: { readonly ip: Ip; readonly at: Instant } | undefined;
  yieldCount: number;
  /** True if a third machine claimed one of the VIPs, or only some of them expired. Each VIP must then be probed individually. */
  isMixed: boolean;
};

export function startProbing(from: Instant, startedAt?: Instant): ProbingPhase {
  const [probeCount, intervalMs] = [FAILOVER_PROBES, FAILOVER_PROBE_INTERVAL_MS];
  return {
    status: 'probing',
    probeCount,
    intervalMs,
    startedAt,
    hasConnectivity: false,
    extraProbes: 0,
    sentCount: 0,
    nextAt: from,
  };
}

/**
 * The phase after a missed poll, with the first broadcast already sent. Before the lifetime's expiry, either a frame was lost or the
 * previous owner released the VIP, and it takes several probes to tell which.
 */
export function startRecheck(group: Group, now: Instant): ProbingPhase {
  const [probeCount, intervalMs] = isNearExpiry(group, now)
    ? [EXPIRY_RECHECK_PROBES, EXPIRY_RECHECK_MS / EXPIRY_RECHECK_PROBES]
    : [RECHECK_PROBES, FAILOVER_PROBE_INTERVAL_MS];
  return { ...startProbing(after(now, intervalMs), now), probeCount, intervalMs, sentCount: 1 };
}

/** When a poll that is sent now times out. */
export function pollTimeoutAt(group: Group, now: Instant): Instant {
  return after(now, isNearExpiry(group, now) ? EXPIRY_POLL_TIMEOUT_MS : POLL_TIMEOUT_MS);
}

/** Schedules the last probes just before the earliest failover time, because a host that was only paused may answer again by then. */
export function probeUntil(
  failoverAt: Instant,
  now: Instant,
  { startedAt, hasConnectivity }: ProbingPhase,
): Phase {
  const fullSeries = startProbing(after(failoverAt, -FAILOVER_PROBING_MS));
  if (fullSeries.nextAt >= now) return fullSeries;
  const lastProbeAt = after(failoverAt, -FAILOVER_PROBE_INTERVAL_MS);
  if (lastProbeAt >= now)
    return { ...fullSeries, startedAt, hasConnectivity, sentCount: FAILOVER_PROBES - 1, nextAt: lastProbeAt };
  return { ...fullSeries, startedAt, hasConnectivity, sentCount: FAILOVER_PROBES, nextAt: failoverAt };
}

export function nextPollAt(group: Group, from: Instant): Instant {
  const { lifetimeEndsAt } = group.previousOwner;
  if (isProxied(group)) return after(from, PROXY_POLL_INTERVAL_MS);
  if (isNearExpiry(group, from)) return after(from, EXPIRY_POLL_INTERVAL_MS);
  const regularAt = after(from, POLL_INTERVAL_MS);
  const fastFrom = after(lifetimeEndsAt, -EXPIRY_MARGIN_MS);
  return from < fastFrom ? earliest(regularAt, fastFrom) : regularAt;
}

/** Whether the previous owner's kernel may be in the middle of removing its expired VIPs. */
export function isNearExpiry({ previousOwner }: Group, now: Instant): boolean {
  const { lifetimeEndsAt, lifetimeLateMs } = previousOwner;
  return now >= after(lifetimeEndsAt, -EXPIRY_MARGIN_MS) && now <= after(lifetimeEndsAt, lifetimeLateMs);
}

/** The VIP that has been silent for `PARTIAL_EXPIRY_MS` while the previous owner keeps answering for other VIPs, if any. */
export function earlyExpiredVip({ firstExpired }: Group, now: Instant): Ip | undefined {
  return firstExpired !== undefined && now > after(firstExpired.at, PARTIAL_EXPIRY_MS)
    ? firstExpired.ip
    : undefined;
}

/** Whether the previous owner has replied to anything since the outstanding poll was sent. */
export function hasRepliedSincePoll({ lastReplyAt }: Group, { sentAt }: PollingPhase): boolean {
  return lastReplyAt !== undefined && sentAt !== undefined && lastReplyAt >= sentAt;
}

/** Whether the previous owner has replied, and its kernel lifetime has not expired. It may then still hold VIPs other than the samples. */
export function mayHoldOtherVips(
  { lastReplyAt, previousOwner: { lifetimeEndsAt } }: Group,
  now: Instant,
): boolean {
  return lastReplyAt !== undefined && now < after(lifetimeEndsAt, -EXPIRY_MARGIN_MS);
}

/**
 * The earliest time at which the group's VIPs may fail over. A previous owner that has just stopped replying, even for its node IP,
 * may be isolated without knowing it yet, so it gets a delay. One that still replies for its node IP has released the VIPs.
 */
export function earliestFailoverAt({
  lastMissAt,
  lastReplyAt,
  previousOwner: { notBefore, minDelayMs },
}: Group): Instant {
  if (lastMissAt === undefined) return notBefore;
  if (lastReplyAt !== undefined && lastReplyAt >= lastMissAt) return notBefore;
  return latest(notBefore, after(lastMissAt, minDelayMs));
}

/** Handles a reply for the previous owner's node IP. That host is not isolated and has released the VIPs, so the delay is skipped. */
export function onNodeIpReply(group: Group, now: Instant): void {
  group.lastReplyAt = now;
  const { phase, lastMissAt } = group;
  const isWaiting = phase.status === 'probing' && phase.sentCount === 0 && phase.nextAt > now;
  if (isWaiting && lastMissAt !== undefined) group.phase = startProbing(now);
}

/** When to probe again while no machine replies at all. Never later than the lifetime's expiry, which may allow the failover. */
export function nextIsolatedProbeAt(
  group: Group,
  { startedAt = NEVER }: ProbingPhase,
  now: Instant,
): Instant {
  const backoffMs = Math.max(FAILOVER_PROBE_INTERVAL_MS, (now - startedAt) * ISOLATED_BACKOFF_FRACTION);
  const next = after(now, Math.min(MAX_ISOLATED_BACKOFF_MS, backoffMs));
  const endsAt = proxyDeadline(group);
  return endsAt > now ? earliest(next, endsAt) : next;
}

export function nextHostPollAt(group: Group, now: Instant): Instant {
  return after(now, isProxied(group) ? PROXY_POLL_INTERVAL_MS : HOST_POLL_INTERVAL_MS);
}

/** Whether the VIPs answer while the previous owner's node IP does not, which means that a switch is answering by proxy. */
export function isProxied({ phase, hostPoll }: Group): boolean {
  return phase.status === 'polling' && hostPoll.misses >= MAX_HOST_MISSES;
}

/** When lbd starts to ignore a switch's proxy replies. `NEVER` for permanent VIPs, which the previous owner may still hold. */
export function proxyDeadline({ previousOwner: { lifetimeEndsAt, notBefore } }: Group): Instant {
  return latest(notBefore, after(lifetimeEndsAt, PROXY_GRACE_MS));
}

/** Whether the previous owner's kernel lifetime has definitely expired. A reply after the expiry time means that it still renews its VIPs. */
export function hasLifetimeExpired(group: Group, now: Instant): boolean {
  const endsAt = proxyDeadline(group);
  return now >= endsAt && (group.lastReplyAt === undefined || group.lastReplyAt < endsAt);
}

export function dueAt(group: Group): Instant {
  const { phase, servedSince, hostPoll } = group;
  let at = phase.status === 'yielding' ? phase.until : phase.nextAt;
  if (servedSince !== undefined) at = earliest(at, hostPoll.nextAt);
  return isProxied(group) ? earliest(at, proxyDeadline(group)) : at;
}
