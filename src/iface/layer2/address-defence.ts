import type { Mac } from '../../lib/mac.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { Held, Rival } from './layer2-types.ts';

/** Advice for the operator when a machine outside the cluster claims a VIP. */
export const RIVAL_ADVICE =
  'remove the address from that machine; if it is a host of another cluster with the same pool, separate the pools, ' +
  'then request a different VIP for the Service (annotation lbd.io/addresses)';

/** RFC 5227 2.4 (b): an address is defended at most once in DEFEND_INTERVAL. */
export const DEFEND_INTERVAL_MS = 10_000;
/** A conflicting machine is reported again if it returns after this much silence. */
const RIVAL_NEWS_MS = 60_000;
/**
 * lbd probes a conflicting machine after this much silence. Silence alone proves nothing, because a host defends an address only when
 * challenged.
 */
export const RIVAL_ASK_MS = 20_000;
/** The delay before an unanswered probe to a conflicting machine is repeated. */
const RIVAL_ANSWER_MS = 1_000;
/** After this many unanswered probes, a conflicting machine is assumed to have released the address. */
const RIVAL_QUESTIONS = 3;

/**
 * Another member's claim counts as ongoing for this long after its last frame. A single frame is normal during a hand-over or a
 * host's return.
 */
export const MEMBER_SHOWN_MS = 2_000;

/** The interval for reporting a member that keeps claiming a held VIP, because the election's response may get lost. */
const MEMBER_REPORT_MS = 200;

/** Records that a machine outside the cluster claims a held VIP. Returns whether to defend the VIP, and whether to report the conflict. */
export function defendAddress(
  entry: Held,
  mac: Mac,
  now: Instant,
): { readonly defend: boolean; readonly report: boolean } {
  const { rival } = entry;
  const defendedAt = rival?.defendedAt;
  const isQuiet = defendedAt !== undefined && now < after(defendedAt, DEFEND_INTERVAL_MS);
  const news = rival?.mac !== mac || now > after(rival.heardAt, RIVAL_NEWS_MS);
  // Forged claims must not flood the log, so lbd reports a new conflicting MAC no more often than it defends the VIP.
  const shown = isQuiet ? (rival?.mac ?? mac) : mac;
  entry.rival = { mac: shown, heardAt: now, defendedAt: isQuiet ? defendedAt : now, unanswered: 0 };
  return { defend: !isQuiet, report: !isQuiet && news };
}

/** Whether a machine outside the cluster is believed to be using this held VIP. */
export function isRivalThere({ rival }: Held): boolean {
  return rival !== undefined && rival.unanswered <= RIVAL_QUESTIONS;
}

/** The next action for a machine outside the cluster that has claimed a held VIP. */
export type RivalStep =
  | { readonly kind: 'wait'; readonly until: Instant }
  | { readonly kind: 'ask'; readonly to: Mac; readonly until: Instant }
  /** The machine has released the address. Clients may still have its MAC cached, and routers keep it for hours. */
  | { readonly kind: 'gone' };

/** Checks whether a conflicting machine that went quiet still uses the VIP. A probe that `takeProbe` has no budget for does not count. */
export function followRival(entry: Held, rival: Rival, now: Instant, mayAsk: () => boolean): RivalStep {
  const askAt = after(rival.heardAt, RIVAL_ASK_MS);
  if (now < askAt) return { kind: 'wait', until: askAt };
  entry.rival = { ...rival, unanswered: rival.unanswered + 1 };
  if (!isRivalThere(entry)) return { kind: 'gone' };
  if (!mayAsk()) {
    entry.rival = rival;
    return { kind: 'wait', until: after(now, RIVAL_ANSWER_MS) };
  }
  return { kind: 'ask', to: rival.mac, until: after(now, RIVAL_ANSWER_MS) };
}

/** Records that another cluster member claims a held VIP. Returns whether to report it. */
export function hearMember(entry: Held, mac: Mac, now: Instant): boolean {
  const { member } = entry;
  const isOngoing = member?.mac === mac && now <= after(member.heardAt, MEMBER_SHOWN_MS);
  entry.member = { mac, since: isOngoing ? member.since : now, heardAt: now };
  return member?.mac !== mac || now > after(member.heardAt, MEMBER_REPORT_MS);
}
