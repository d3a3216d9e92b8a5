import type { Predecessor } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/** State and timers of a failover group: the VIPs of one previous owner on one NIC. `failover-probes.ts` has the state machine. */

export const TAKE_OVER_PROBES = 3;
export const TAKE_OVER_PROBE_INTERVAL_MS = 15;
/** The duration of a whole failover probe series. */
export const ASKING_MS = TAKE_OVER_PROBES * TAKE_OVER_PROBE_INTERVAL_MS;
const POLL_INTERVAL_MS = 50;
/** The poll interval while the previous owner's kernel lifetime runs out. Heartbeats give the expiry time to within a few ms. */
const LIFETIME_END_POLL_INTERVAL_MS = 5;
export const LIFETIME_END_EARLY_MS = 100;
/**
 * The reply timeout of a poll. Near the lifetime's expiry, a late reply only costs one broadcast, which the kernel also answers. The
 * outage that clients see is one poll interval, plus this timeout, plus `EXPIRY_RECHECK_MS`.
 */
export const ANSWER_WITHIN_MS = 10;
const LIFETIME_END_ANSWER_WITHIN_MS = 5;
/**
 * After a missed poll near the lifetime's expiry, lbd repeats the poll with a broadcast probe, then sends another broadcast. If there
 * is no reply within this time, the previous owner has dropped the VIP.
 */
const DOUBT_MS = 16;
const LIFETIME_END_DOUBT_PROBES = 2;
/**
 * How many VIPs to sample near the lifetime's expiry. The kernel takes a few ms to remove hundreds of addresses. Those renewed more
 * than 20 ms after the first may be removed a second later (ADDRCONF_TIMER_FUZZ_MINUS in include/net/addrconf.h).
 */
export const LIFETIME_END_SAMPLES = 64;
/** If the previous owner still answers for some VIPs this long after dropping another, lbd probes each VIP individually. */
const PARTED_MS = 50;
/** The number of probes after a missed poll. Enough that packet loss during 30 s of polling is not mistaken for silence. */
const DOUBT_PROBES = 5;
const HOST_POLL_INTERVAL_MS = 50;
/** As high as `RECHECK_PROBES`, so that lost frames do not look like a switch that answers for a dead host. */
const HOST_MISSES = 5;
const FABRIC_POLL_INTERVAL_MS = 250;
/** While no machine replies at all, the delay between probes is this fraction of the time spent probing so far. */
const UNHEARD_SHARE = 0.06;
const UNHEARD_INTERVAL_MS = 300;
const FABRIC_MS = 1_000;

export type Phase =
  | {
      readonly status: 'probing';
      readonly probes: number;
      readonly intervalMs: number;
      /** When the first probe was sent. A reply to any frame sent since then proves that this host has connectivity. */
      since: Instant | undefined;
      /** True if this host's connectivity was proven before the last probe, or if no other host on the segment could prove it. */
      isProven: boolean;
      /** The number of extra probes sent because connectivity was not proven. */
      unproven: number;
      sent: number;
      nextAt: Instant;
    }
  /** `sentAt` is when the outstanding poll for `sample` was sent, if there is one. */
  | { readonly status: 'polling'; sample: Ip; sentAt: Instant | undefined; nextAt: Instant }
  | { readonly status: 'yielding'; readonly until: Instant };

export type Asking = Extract<Phase, { status: 'probing' }>;
export type Served = Extract<Phase, { status: 'polling' }>;

export type Group = {
  readonly key: string;
  readonly ifIndex: IfIndex;
  predecessor: Predecessor;
  /** The waiting VIPs, and when each joined. `NEVER` marks a VIP that a third machine has claimed, which the samples cannot clear. */
  readonly waiting: Map<Ip, Instant>;
  /** The waiting VIPs that lbd probes on behalf of the whole group. */
  readonly samples: Set<Ip>;
  phase: Phase;
  /** When the previous owner first replied for one of the VIPs. */
  servedSince: Instant | undefined;
  /** The state of the polls for the previous owner's node IP, which show whether that host is still up. */
  readonly host: { isAsked: boolean; misses: number; nextAt: Instant };
  /** When the previous owner last replied, for a VIP or for its node IP. */
  answeredAt: Instant | undefined;
  /** When the previous owner last missed a poll for a VIP. */
  missedAt: Instant | undefined;
  /** The first VIP that the previous owner stopped answering for while it still answered for others. */
  ended: { readonly ip: Ip; readonly at: Instant } | undefined;
  yields: number;
  /** True if a third machine claimed one of the VIPs, or only some of them expired. Each VIP must then be probed individually. */
  mixed: boolean;
};

export function asking(from: Instant, since?: Instant): Asking {
  const [probes, intervalMs] = [TAKE_OVER_PROBES, TAKE_OVER_PROBE_INTERVAL_MS];
  return {
    status: 'probing',
    probes,
    intervalMs,
    since,
    isProven: false,
    unproven: 0,
    sent: 0,
    nextAt: from,
  };
}

/**
 * The phase after a missed poll, with the first broadcast already sent. Before the lifetime's expiry, either a frame was lost or the
 * previous owner released the VIP, and it takes several probes to tell which.
 */
export function doubting(group: Group, now: Instant): Asking {
  const [probes, intervalMs] = isNearLifetimeEnd(group, now)
    ? [LIFETIME_END_DOUBT_PROBES, DOUBT_MS / LIFETIME_END_DOUBT_PROBES]
    : [DOUBT_PROBES, TAKE_OVER_PROBE_INTERVAL_MS];
  return { ...asking(after(now, intervalMs), now), probes, intervalMs, sent: 1 };
}

/** When a poll that is sent now times out. */
export function missedAt(group: Group, now: Instant): Instant {
  return after(now, isNearLifetimeEnd(group, now) ? LIFETIME_END_ANSWER_WITHIN_MS : ANSWER_WITHIN_MS);
}

/** Schedules the last probes just before the earliest failover time, because a host that was only paused may answer again by then. */
export function askingUntil(floor: Instant, now: Instant, { since, isProven }: Asking): Phase {
  const whole = asking(after(floor, -ASKING_MS));
  if (whole.nextAt >= now) return whole;
  const last = after(floor, -TAKE_OVER_PROBE_INTERVAL_MS);
  if (last >= now) return { ...whole, since, isProven, sent: TAKE_OVER_PROBES - 1, nextAt: last };
  return { ...whole, since, isProven, sent: TAKE_OVER_PROBES, nextAt: floor };
}

export function nextPoll(group: Group, from: Instant): Instant {
  const { lifetimeEndsAt } = group.predecessor;
  if (isFabric(group)) return after(from, FABRIC_POLL_INTERVAL_MS);
  if (isNearLifetimeEnd(group, from)) return after(from, LIFETIME_END_POLL_INTERVAL_MS);
  const regular = after(from, POLL_INTERVAL_MS);
  const fastFrom = after(lifetimeEndsAt, -LIFETIME_END_EARLY_MS);
  return from < fastFrom ? earliest(regular, fastFrom) : regular;
}

/** Whether the previous owner's kernel may be in the middle of removing its expired VIPs. */
export function isNearLifetimeEnd({ predecessor }: Group, now: Instant): boolean {
  const { lifetimeEndsAt, lifetimeLateMs } = predecessor;
  return now >= after(lifetimeEndsAt, -LIFETIME_END_EARLY_MS) && now <= after(lifetimeEndsAt, lifetimeLateMs);
}

/** The VIP that has been silent for `PARTIAL_EXPIRY_MS` while the previous owner keeps answering for other VIPs, if any. */
export function partedBy({ ended }: Group, now: Instant): Ip | undefined {
  return ended !== undefined && now > after(ended.at, PARTED_MS) ? ended.ip : undefined;
}

/** Whether the previous owner has replied to anything since the outstanding poll was sent. */
export function answeredSince({ answeredAt }: Group, { sentAt }: Served): boolean {
  return answeredAt !== undefined && sentAt !== undefined && answeredAt >= sentAt;
}

/** Whether the previous owner has replied, and its kernel lifetime has not expired. It may then still hold VIPs other than the samples. */
export function endedEarly({ answeredAt, predecessor: { lifetimeEndsAt } }: Group, now: Instant): boolean {
  return answeredAt !== undefined && now < after(lifetimeEndsAt, -LIFETIME_END_EARLY_MS);
}

/**
 * The earliest time at which the group's VIPs may fail over. A previous owner that has just stopped replying, even for its node IP,
 * may be isolated without knowing it yet, so it gets a delay. One that still replies for its node IP has released the VIPs.
 */
export function floorOf({ missedAt, answeredAt, predecessor: { notBefore, floorMs } }: Group): Instant {
  if (missedAt === undefined) return notBefore;
  if (answeredAt !== undefined && answeredAt >= missedAt) return notBefore;
  return latest(notBefore, after(missedAt, floorMs));
}

/** Handles a reply for the previous owner's node IP. That host is not isolated and has released the VIPs, so the delay is skipped. */
export function answeredForItself(group: Group, now: Instant): void {
  group.answeredAt = now;
  const { phase, missedAt } = group;
  const isWaiting = phase.status === 'probing' && phase.sent === 0 && phase.nextAt > now;
  if (isWaiting && missedAt !== undefined) group.phase = asking(now);
}

/** When to probe again while no machine replies at all. Never later than the lifetime's expiry, which may allow the failover. */
export function nextUnheard(group: Group, { since = NEVER }: Asking, now: Instant): Instant {
  const pauseMs = Math.max(TAKE_OVER_PROBE_INTERVAL_MS, (now - since) * UNHEARD_SHARE);
  const next = after(now, Math.min(UNHEARD_INTERVAL_MS, pauseMs));
  const endsAt = fabricUntil(group);
  return endsAt > now ? earliest(next, endsAt) : next;
}

export function nextHostPoll(group: Group, now: Instant): Instant {
  return after(now, isFabric(group) ? FABRIC_POLL_INTERVAL_MS : HOST_POLL_INTERVAL_MS);
}

/** Whether the VIPs answer while the previous owner's node IP does not, which means that a switch is answering by proxy. */
export function isFabric({ phase, host }: Group): boolean {
  return phase.status === 'polling' && host.misses >= HOST_MISSES;
}

/** When lbd starts to ignore a switch's proxy replies. `NEVER` for permanent VIPs, which the previous owner may still hold. */
export function fabricUntil({ predecessor: { lifetimeEndsAt, notBefore } }: Group): Instant {
  return latest(notBefore, after(lifetimeEndsAt, FABRIC_MS));
}

/** Whether the previous owner's kernel lifetime has definitely expired. A reply after the expiry time means that it still renews its VIPs. */
export function isOver(group: Group, now: Instant): boolean {
  const endsAt = fabricUntil(group);
  return now >= endsAt && (group.answeredAt === undefined || group.answeredAt < endsAt);
}

export function dueAt(group: Group): Instant {
  const { phase, servedSince, host } = group;
  let at = phase.status === 'yielding' ? phase.until : phase.nextAt;
  if (servedSince !== undefined) at = earliest(at, host.nextAt);
  return isFabric(group) ? earliest(at, fabricUntil(group)) : at;
}
