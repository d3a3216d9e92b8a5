/** State and timers of a failover group: the VIPs of one previous owner on one NIC. `failover-probes.ts` has the state machine. */

import type { PreviousOwner } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/** The number of unanswered probes that a failover needs. */
export const FAILOVER_PROBE_COUNT = 3;
export const FAILOVER_PROBE_INTERVAL_MS = 15;
export const FAILOVER_PROBING_MS = FAILOVER_PROBE_COUNT * FAILOVER_PROBE_INTERVAL_MS;
const POLL_INTERVAL_MS = 50;
/** The probe interval while a failed host's VIPs are about to expire. Its last heartbeats predict the expiry to within a few ms. */
const EXPIRY_POLL_INTERVAL_MS = 5;
export const EXPIRY_MARGIN_MS = 100;
/**
 * The reply timeout of a poll: a unicast probe to a previous owner that still answers. A false timeout only costs a broadcast probe.
 * When the owner's VIPs expire, clients see an outage of one poll interval, plus the timeout, plus `EXPIRY_RECHECK_MS`.
 */
export const POLL_TIMEOUT_MS = 10;
const EXPIRY_POLL_TIMEOUT_MS = 5;
/**
 * Near the end of a VIP's kernel lifetime, an unanswered unicast probe is followed by two broadcast probes. No reply within this time
 * means that the previous owner has dropped the VIP.
 */
const EXPIRY_RECHECK_MS = 16;
const EXPIRY_RECHECK_PROBE_COUNT = 2;
/**
 * How many of a failed host's VIPs lbd probes when their kernel lifetime ends. This is more than usual, because they may not all
 * expire together. VIPs that were renewed over 20 ms after the first may be removed a second later (ADDRCONF_TIMER_FUZZ_MINUS in
 * include/net/addrconf.h). Removing hundreds of addresses also takes a few ms.
 */
export const EXPIRY_SAMPLE_COUNT = 64;
/** A failed host's VIPs should all expire within this time of the first. If some still answer later, lbd probes each VIP individually. */
const PARTIAL_EXPIRY_MS = 50;
/** How many broadcast probes must go unanswered once a VIP's owner stops replying. Enough that 30 s on a lossy link cause no failover. */
const RECHECK_PROBE_COUNT = 5;
const NODE_IP_POLL_INTERVAL_MS = 50;
/**
 * If a failed host's VIPs still answer but its node IP misses this many probes, lbd concludes that a switch is answering by proxy.
 * The number equals `RECHECK_PROBE_COUNT`, so that packet loss does not lead to that conclusion.
 */
const MAX_NODE_IP_TIMEOUTS = 5;
const PROXY_POLL_INTERVAL_MS = 250;
/** While no machine replies at all, the delay between probes is this fraction of the time spent probing so far. */
const ISOLATED_BACKOFF_FRACTION = 0.06;
const MAX_ISOLATED_BACKOFF_MS = 300;
const PROXY_GRACE_MS = 1_000;

export type FailoverPhase =
  | {
      readonly status: 'probing';
      readonly probeCount: number;
      readonly intervalMs: number;
      /** When the first probe was sent. A reply to any frame sent since then proves that this host has connectivity. */
      startedAt: Instant | undefined;
      /** True once a peer's reply has shown that this host is not isolated, or if the subnet has no peer that could reply. */
      hasConnectivity: boolean;
      /** The number of extra probes sent so far. lbd keeps probing while no other host replies, because this host may be isolated. */
      extraProbeCount: number;
      sentCount: number;
      /** How often a stall has made lbd repeat the last probe. */
      repeatCount: number;
      nextAt: Instant;
    }
  /** The VIPs' previous owner still answers, so lbd probes it by unicast, one VIP at a time. `sentAt` is set while a reply is pending. */
  | { readonly status: 'polling'; polledVip: Ip; sentAt: Instant | undefined; nextAt: Instant }
  | { readonly status: 'yielding'; readonly until: Instant };

export type ProbingPhase = Extract<FailoverPhase, { status: 'probing' }>;
export type PollingPhase = Extract<FailoverPhase, { status: 'polling' }>;

/** The VIPs of one previous owner on one NIC, which fail over together. */
export type FailoverGroup = {
  readonly key: string;
  readonly ifIndex: IfIndex;
  previousOwner: PreviousOwner;
  /** The VIPs that wait to fail over, each with the time it began to wait. The time is `NEVER` if a third machine has used the VIP. */
  readonly waitingVips: Map<Ip, Instant>;
  /** The few waiting VIPs that lbd probes, to represent all VIPs of this previous owner. */
  readonly sampledVips: Set<Ip>;
  phase: FailoverPhase;
  /** When the previous owner first replied for one of the VIPs. */
  ownerAnswersSince: Instant | undefined;
  /** The state of the polls for the previous owner's node IP, which show whether that host is still up. */
  readonly nodeIpPoll: { isPending: boolean; misses: number; nextAt: Instant };
  /** When the previous owner last replied, for a VIP or for its node IP. */
  lastReplyAt: Instant | undefined;
  /** When a unicast probe to the previous owner for one of its VIPs last timed out. */
  lastMissAt: Instant | undefined;
  /** The first of the failed host's VIPs that stopped answering probes, while its other VIPs still answered. */
  firstExpired: { readonly ip: Ip; readonly at: Instant } | undefined;
  yieldCount: number;
  /** True if a sample of the failed host's VIPs cannot stand for all: a third machine answered for one VIP, or only some VIPs expired. */
  needsProbesPerVip: boolean;
  /** The probes have ended while this host may not add VIPs, as after a stall. They continue when it may. */
  isSuspended: boolean;
};

export function startProbing(from: Instant, startedAt?: Instant): ProbingPhase {
  const [probeCount, intervalMs] = [FAILOVER_PROBE_COUNT, FAILOVER_PROBE_INTERVAL_MS];
  return {
    status: 'probing',
    probeCount,
    intervalMs,
    startedAt,
    hasConnectivity: false,
    extraProbeCount: 0,
    sentCount: 0,
    repeatCount: 0,
    nextAt: from,
  };
}

/**
 * Returns the broadcast probing phase that follows an unanswered unicast probe, with its first probe counted as sent. Unless the VIPs
 * are about to expire, it takes several probes to distinguish a lost frame from a released VIP.
 */
export function startRecheck(group: FailoverGroup, now: Instant): ProbingPhase {
  const [probeCount, intervalMs] = isNearExpiry(group, now)
    ? [EXPIRY_RECHECK_PROBE_COUNT, EXPIRY_RECHECK_MS / EXPIRY_RECHECK_PROBE_COUNT]
    : [RECHECK_PROBE_COUNT, FAILOVER_PROBE_INTERVAL_MS];
  return { ...startProbing(after(now, intervalMs), now), probeCount, intervalMs, sentCount: 1 };
}

/** Call after a stall. If all probes were sent, the last one is due again at `at` (`last-probe.ts`). */
export function repeatLastProbe({ phase }: FailoverGroup, at: Instant): void {
  if (phase.status !== 'probing' || phase.sentCount < phase.probeCount) return;
  phase.sentCount = phase.probeCount - 1;
  phase.repeatCount += 1;
  phase.nextAt = at;
}

/** The reply deadline for a unicast probe that lbd sends now to a VIP's previous owner. */
export function pollTimeoutAt(group: FailoverGroup, now: Instant): Instant {
  return after(now, isNearExpiry(group, now) ? EXPIRY_POLL_TIMEOUT_MS : POLL_TIMEOUT_MS);
}

/** Returns a probing phase that is timed to end at `failoverAt`, so that a stalled owner has until then to resume and answer. */
export function probeUntil(
  failoverAt: Instant,
  now: Instant,
  { startedAt, hasConnectivity }: ProbingPhase,
): FailoverPhase {
  const fullSeries = startProbing(after(failoverAt, -FAILOVER_PROBING_MS));
  if (fullSeries.nextAt >= now) return fullSeries;
  const lastProbeAt = after(failoverAt, -FAILOVER_PROBE_INTERVAL_MS);
  if (lastProbeAt >= now)
    return {
      ...fullSeries,
      startedAt,
      hasConnectivity,
      sentCount: FAILOVER_PROBE_COUNT - 1,
      nextAt: lastProbeAt,
    };
  return { ...fullSeries, startedAt, hasConnectivity, sentCount: FAILOVER_PROBE_COUNT, nextAt: failoverAt };
}

export function nextPollAt(group: FailoverGroup, from: Instant): Instant {
  const { lifetimeEndsAt, isIpOfLbd } = group.previousOwner;
  if (isAnsweredBySwitch(group) && !isIpOfLbd) return after(from, PROXY_POLL_INTERVAL_MS);
  if (isNearExpiry(group, from)) return after(from, EXPIRY_POLL_INTERVAL_MS);
  const regularAt = after(from, POLL_INTERVAL_MS);
  const fastFrom = after(lifetimeEndsAt, -EXPIRY_MARGIN_MS);
  return from < fastFrom ? earliest(regularAt, fastFrom) : regularAt;
}

/** Whether the previous owner's kernel may be in the middle of removing its expired VIPs. */
export function isNearExpiry({ previousOwner }: FailoverGroup, now: Instant): boolean {
  const { lifetimeEndsAt, lifetimeLateMs } = previousOwner;
  return now >= after(lifetimeEndsAt, -EXPIRY_MARGIN_MS) && now <= after(lifetimeEndsAt, lifetimeLateMs);
}

/** Returns a VIP that expired well before the failed host's other VIPs (`PARTIAL_EXPIRY_MS`), if there is one. */
export function earlyExpiredVip({ firstExpired }: FailoverGroup, now: Instant): Ip | undefined {
  return firstExpired !== undefined && now > after(firstExpired.at, PARTIAL_EXPIRY_MS)
    ? firstExpired.ip
    : undefined;
}

/** Whether the previous owner has replied, for any VIP or its node IP, since the pending unicast probe was sent. */
export function hasRepliedSincePoll({ lastReplyAt }: FailoverGroup, { sentAt }: PollingPhase): boolean {
  return lastReplyAt !== undefined && sentAt !== undefined && lastReplyAt >= sentAt;
}

/** Whether a failed host may still hold VIPs other than the probed ones. It may if it has replied and the VIPs have not expired yet. */
export function mayHoldOtherVips(
  { lastReplyAt, previousOwner: { lifetimeEndsAt } }: FailoverGroup,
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
}: FailoverGroup): Instant {
  if (lastMissAt === undefined) return notBefore;
  if (lastReplyAt !== undefined && lastReplyAt >= lastMissAt) return notBefore;
  return latest(notBefore, after(lastMissAt, minDelayMs));
}

/** Handles a reply from the failed host's node IP. That host is not isolated, so the failover skips the delay meant for isolated hosts. */
export function onNodeIpReply(group: FailoverGroup, now: Instant): void {
  group.lastReplyAt = now;
  const { phase, lastMissAt } = group;
  const isWaiting = phase.status === 'probing' && phase.sentCount === 0 && phase.nextAt > now;
  if (isWaiting && lastMissAt !== undefined) group.phase = startProbing(now);
}

/** When to send the next failover probe while no machine replies. The delay grows, but ends once the failed host's VIPs have expired. */
export function nextIsolatedProbeAt(
  group: FailoverGroup,
  { startedAt = NEVER }: ProbingPhase,
  now: Instant,
): Instant {
  const backoffMs = Math.max(FAILOVER_PROBE_INTERVAL_MS, (now - startedAt) * ISOLATED_BACKOFF_FRACTION);
  const next = after(now, Math.min(MAX_ISOLATED_BACKOFF_MS, backoffMs));
  const endsAt = proxyDeadline(group);
  return endsAt > now ? earliest(next, endsAt) : next;
}

export function nextNodeIpPollAt(group: FailoverGroup, now: Instant): Instant {
  return after(now, isAnsweredBySwitch(group) ? PROXY_POLL_INTERVAL_MS : NODE_IP_POLL_INTERVAL_MS);
}

/** Whether a switch is answering by proxy ARP for a failed host: the host's VIPs reply, but its node IP does not. */
export function isAnsweredBySwitch({ phase, nodeIpPoll }: FailoverGroup): boolean {
  return phase.status === 'polling' && nodeIpPoll.misses >= MAX_NODE_IP_TIMEOUTS;
}

/** When a failed host's VIPs have certainly expired. Later replies come from a switch's proxy ARP. `NEVER` for permanent VIPs. */
export function proxyDeadline({ previousOwner }: FailoverGroup): Instant {
  const { lifetimeEndsAt, lifetimeLateMs, notBefore, isIpOfLbd } = previousOwner;
  // If only lbd is down, the replies come from a kernel that may be late.
  const graceMs = isIpOfLbd ? Math.max(PROXY_GRACE_MS, lifetimeLateMs) : PROXY_GRACE_MS;
  return latest(notBefore, after(lifetimeEndsAt, graceMs));
}

/** Whether a failed host's VIPs have certainly expired. A reply after the expiry time shows that the host is still renewing them. */
export function hasLifetimeExpired(group: FailoverGroup, now: Instant): boolean {
  const endsAt = proxyDeadline(group);
  return now >= endsAt && (group.lastReplyAt === undefined || group.lastReplyAt < endsAt);
}

export function dueAt(group: FailoverGroup): Instant {
  const { phase, ownerAnswersSince, nodeIpPoll } = group;
  if (group.isSuspended) return NEVER;
  let at = phase.status === 'yielding' ? phase.until : phase.nextAt;
  if (ownerAnswersSince !== undefined) at = earliest(at, nodeIpPoll.nextAt);
  return isAnsweredBySwitch(group) ? earliest(at, proxyDeadline(group)) : at;
}
