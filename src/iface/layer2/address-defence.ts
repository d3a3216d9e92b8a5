import type { Mac } from '../../lib/mac.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { Held, Rival } from './layer2-types.ts';

/** What the operator can do about a machine outside the cluster that claims one of lbd's addresses. */
export const RIVAL_ADVICE =
  'remove the address from that machine; if it is a host of another cluster with the same pool, separate the pools, ' +
  'then request a different VIP for the Service (annotation lbd.io/addresses)';

/** RFC 5227 2.4 (b): an address is defended at most once in DEFEND_INTERVAL. */
export const DEFEND_INTERVAL_MS = 10_000;
/** A rival that was silent for this long is reported again when it comes back. */
const RIVAL_NEWS_MS = 60_000;
/**
 * lbd probes a rival after this much silence. Silence alone proves nothing: a host defends an address only when it hears
 * another claim.
 */
export const RIVAL_ASK_MS = 20_000;
/** When the rival does not answer, the next probe follows after this. */
const RIVAL_ANSWER_MS = 1_000;
/** A rival that leaves this many probes unanswered has let go of the address. */
const RIVAL_QUESTIONS = 3;

/**
 * A member's claim counts as ongoing for this long after its last frame. One frame alone is normal: it is from a hand-over,
 * or from a host that has just come back.
 */
export const MEMBER_SHOWN_MS = 2_000;

/** lbd reports a member that goes on claiming an address again after this long, because the election's answer may get lost. */
const MEMBER_REPORT_MS = 200;

/**
 * A station outside the cluster claims an address that is held here. Returns whether to defend it, and whether to report
 * it.
 */
export function defendAddress(
  entry: Held,
  mac: Mac,
  now: Instant,
): { readonly defend: boolean; readonly report: boolean } {
  const { rival } = entry;
  const defendedAt = rival?.defendedAt;
  const isQuiet = defendedAt !== undefined && now < after(defendedAt, DEFEND_INTERVAL_MS);
  const news = rival?.mac !== mac || now > after(rival.heardAt, RIVAL_NEWS_MS);
  // Many forged claims must not fill the log: lbd reports a new rival no more often than it defends the address.
  const shown = isQuiet ? (rival?.mac ?? mac) : mac;
  entry.rival = { mac: shown, heardAt: now, defendedAt: isQuiet ? defendedAt : now, unanswered: 0 };
  return { defend: !isQuiet, report: !isQuiet && news };
}

/** Whether the rival has the address, as far as lbd knows. */
export function isRivalThere({ rival }: Held): boolean {
  return rival !== undefined && rival.unanswered <= RIVAL_QUESTIONS;
}

/** What to do about a rival now. */
export type RivalStep =
  | { readonly kind: 'wait'; readonly until: Instant }
  | { readonly kind: 'ask'; readonly to: Mac; readonly until: Instant }
  /** The rival let go. Clients may still have its MAC in their caches, routers for hours. */
  | { readonly kind: 'gone' };

/**
 * Probes a rival that was silent for a while, until it has left all probes unanswered. `mayAsk` takes one probe from the budget;
 * a probe that was not sent does not count as unanswered.
 */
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

/** A cluster member claims an address that is held here. Returns whether to report it. */
export function hearMember(entry: Held, mac: Mac, now: Instant): boolean {
  const { member } = entry;
  const isOngoing = member?.mac === mac && now <= after(member.heardAt, MEMBER_SHOWN_MS);
  entry.member = { mac, since: isOngoing ? member.since : now, heardAt: now };
  return member?.mac !== mac || now > after(member.heardAt, MEMBER_REPORT_MS);
}
