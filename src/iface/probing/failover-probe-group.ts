import type { Predecessor } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/**
 * State of one predecessor on one NIC, whose addresses are to be taken over together (`failover-probes.ts`), and
 * when to ask next.
 */

export const TAKE_OVER_PROBES = 3;
export const TAKE_OVER_PROBE_INTERVAL_MS = 15;
/** Duration of a whole question. */
export const ASKING_MS = TAKE_OVER_PROBES * TAKE_OVER_PROBE_INTERVAL_MS;
const POLL_INTERVAL_MS = 50;
/**
 * Used from LIFETIME_END_EARLY_MS before the lifetime ends until the kernel has surely removed the addresses. Heartbeats tell
 * the end of the lifetime to some ms.
 */
const LIFETIME_END_POLL_INTERVAL_MS = 5;
export const LIFETIME_END_EARLY_MS = 100;
/**
 * A poll without an answer for this long is missed. Around the end of the lifetime, a kernel that answers late costs one
 * broadcast, which it answers as well. The gap that clients see is one poll, this time and DOUBT_MS.
 */
export const ANSWER_WITHIN_MS = 10;
const LIFETIME_END_ANSWER_WITHIN_MS = 5;
/**
 * After a missed poll near the end of the lifetime, lbd sends the poll again together with a broadcast, then another
 * broadcast. Silence for this long then means that the address has ended.
 */
const DOUBT_MS = 16;
const LIFETIME_END_DOUBT_PROBES = 2;
/**
 * Number of samples near the end of the lifetime. The kernel takes some ms to remove hundreds of addresses. It may remove
 * those that were renewed more than 20 ms after the first one only a second later (ADDRCONF_TIMER_FUZZ_MINUS in
 * include/net/addrconf.h).
 */
export const LIFETIME_END_SAMPLES = 64;
/** When the predecessor answers for some addresses this long after others ended, lbd probes for each by itself. */
const PARTED_MS = 50;
/**
 * Probes for a predecessor that answered until now. With this many, lost frames do not look like silence in
 * half a minute of polls.
 */
const DOUBT_PROBES = 5;
const HOST_POLL_INTERVAL_MS = 50;
/** As many as DOUBT_PROBES: otherwise, after lost frames, lbd would conclude that a switch answers for a dead host. */
const HOST_MISSES = 5;
const FABRIC_POLL_INTERVAL_MS = 250;
/** While nobody answers, lbd pauses for this share of the time that it has asked so far. */
const UNHEARD_SHARE = 0.06;
const UNHEARD_INTERVAL_MS = 300;
const FABRIC_MS = 1_000;

export type Phase =
  | {
      readonly status: 'asking';
      readonly probes: number;
      readonly intervalMs: number;
      /**
       * When the question began; undefined before the first probe. An answer to any frame sent since then
       * proves that this host is heard.
       */
      since: Instant | undefined;
      /** This host was proven to be heard before the last probe, or nobody is there who could hear it. */
      isProven: boolean;
      /** How often lbd went on asking because that was not proven. */
      unproven: number;
      sent: number;
      nextAt: Instant;
    }
  /** `sentAt`: when the open poll for `sample` was sent; undefined when none is open. */
  | { readonly status: 'served'; sample: Ip; sentAt: Instant | undefined; nextAt: Instant }
  | { readonly status: 'yielding'; readonly until: Instant };

export type Asking = Extract<Phase, { status: 'asking' }>;
export type Served = Extract<Phase, { status: 'served' }>;

export type Group = {
  readonly key: string;
  readonly ifIndex: IfIndex;
  predecessor: Predecessor;
  /** The waiting addresses, and since when. NEVER: another station was heard to have it, so the samples do not stand for it. */
  readonly waiting: Map<Ip, Instant>;
  /** Those of the waiting addresses that lbd probes for. */
  readonly samples: Set<Ip>;
  phase: Phase;
  /** Since when the predecessor answers, as far as this host heard. */
  servedSince: Instant | undefined;
  /** Polls for the predecessor's own address, while it answers for waiting addresses or nobody else answers. */
  readonly host: { isAsked: boolean; misses: number; nextAt: Instant };
  /** When the predecessor last answered for anything. */
  answeredAt: Instant | undefined;
  /** When it last stopped answering for one of the addresses. */
  missedAt: Instant | undefined;
  /** The first address that it stopped answering for while it answers for others. */
  ended: { readonly ip: Ip; readonly at: Instant } | undefined;
  yields: number;
  /** Another station answered for one of them. The samples then prove only that the predecessor is silent. */
  mixed: boolean;
};

export function asking(from: Instant, since?: Instant): Asking {
  const [probes, intervalMs] = [TAKE_OVER_PROBES, TAKE_OVER_PROBE_INTERVAL_MS];
  return { status: 'asking', probes, intervalMs, since, isProven: false, unproven: 0, sent: 0, nextAt: from };
}

/**
 * State after a missed poll, when the first of several broadcasts was just sent. Before the end of the lifetime, probably a
 * frame was lost, or lbd on that host let go of the address. Only several probes tell which.
 */
export function doubting(group: Group, now: Instant): Asking {
  const [probes, intervalMs] = isNearLifetimeEnd(group, now)
    ? [LIFETIME_END_DOUBT_PROBES, DOUBT_MS / LIFETIME_END_DOUBT_PROBES]
    : [DOUBT_PROBES, TAKE_OVER_PROBE_INTERVAL_MS];
  return { ...asking(after(now, intervalMs), now), probes, intervalMs, sent: 1 };
}

/** When a poll that is sent now counts as missed. */
export function missedAt(group: Group, now: Instant): Instant {
  return after(now, isNearLifetimeEnd(group, now) ? LIFETIME_END_ANSWER_WITHIN_MS : ANSWER_WITHIN_MS);
}

/**
 * The wire was silent before the floor. A host that only paused may answer again by then, so the last probes
 * go out as late as possible.
 */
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

/** Whether the predecessor's kernel may have removed some of its addresses and not yet others. */
export function isNearLifetimeEnd({ predecessor }: Group, now: Instant): boolean {
  const { lifetimeEndsAt, lifetimeLateMs } = predecessor;
  return now >= after(lifetimeEndsAt, -LIFETIME_END_EARLY_MS) && now <= after(lifetimeEndsAt, lifetimeLateMs);
}

/** The address that has been silent for long enough while the predecessor's kernel goes on answering for others. */
export function partedBy({ ended }: Group, now: Instant): Ip | undefined {
  return ended !== undefined && now > after(ended.at, PARTED_MS) ? ended.ip : undefined;
}

/** Whether the predecessor answered anything since the open poll was sent. */
export function answeredSince({ answeredAt }: Group, { sentAt }: Served): boolean {
  return answeredAt !== undefined && sentAt !== undefined && answeredAt >= sentAt;
}

/**
 * Whether the predecessor's kernel runs and its last lifetime is not over. What it added or renewed after the
 * samples may still be there.
 */
export function endedEarly({ answeredAt, predecessor: { lifetimeEndsAt } }: Group, now: Instant): boolean {
  return answeredAt !== undefined && now < after(lifetimeEndsAt, -LIFETIME_END_EARLY_MS);
}

/**
 * No address is free before this. A host that answered until a moment ago, and is now silent for its own address as
 * well, may be cut off and not know it yet, whenever gossip last heard it. A host that still answers for its own address
 * has let go of the others.
 */
export function floorOf({ missedAt, answeredAt, predecessor: { notBefore, floorMs } }: Group): Instant {
  if (missedAt === undefined) return notBefore;
  if (answeredAt !== undefined && answeredAt >= missedAt) return notBefore;
  return latest(notBefore, after(missedAt, floorMs));
}

/** The predecessor answers for its own address, so it is not cut off and has let go. lbd need not wait any longer. */
export function answeredForItself(group: Group, now: Instant): void {
  group.answeredAt = now;
  const { phase, missedAt } = group;
  const isWaiting = phase.status === 'asking' && phase.sent === 0 && phase.nextAt > now;
  if (isWaiting && missedAt !== undefined) group.phase = asking(now);
}

/**
 * When to ask again while nobody answers anything. That is no later than the end of the last lifetime, which
 * may decide the question.
 */
export function nextUnheard(group: Group, { since = NEVER }: Asking, now: Instant): Instant {
  const pauseMs = Math.max(TAKE_OVER_PROBE_INTERVAL_MS, (now - since) * UNHEARD_SHARE);
  const next = after(now, Math.min(UNHEARD_INTERVAL_MS, pauseMs));
  const endsAt = fabricUntil(group);
  return endsAt > now ? earliest(next, endsAt) : next;
}

export function nextHostPoll(group: Group, now: Instant): Instant {
  return after(now, isFabric(group) ? FABRIC_POLL_INTERVAL_MS : HOST_POLL_INTERVAL_MS);
}

/** Whether the addresses are answered for while their host is silent: a switch answers in its place. */
export function isFabric({ phase, host }: Group): boolean {
  return phase.status === 'served' && host.misses >= HOST_MISSES;
}

/** When such answers stop counting. NEVER for permanent addresses: those may still be there, and only silence frees them. */
export function fabricUntil({ predecessor: { lifetimeEndsAt, notBefore } }: Group): Instant {
  return latest(notBefore, after(lifetimeEndsAt, FABRIC_MS));
}

/** Whether the last lifetime is over for good. A predecessor that answered after its end still renews its addresses. */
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
