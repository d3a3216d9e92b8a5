import type { Ip } from '../../lib/ip.ts';
import type { MemberMeta, MemberName, SegmentKey, TagSet } from '../types.ts';
import { MAX_UNREADY } from './message.ts';
import { hashText } from './rank.ts';

/** The tags in a member's list `unready` (`member-tags.ts`) by which it reports VIPs of its neighbours that do not answer. */

/** `isAll`: no VIP of the owner answers on that segment. Otherwise `ips` do not. */
export type SilenceReport = {
  readonly owner: MemberName;
  readonly segment: SegmentKey;
  readonly isAll: boolean;
  readonly ips: ReadonlySet<Ip>;
};

/** Marks a member with reports, so that readers need not hash anything for other members. */
export const HAS_SILENCE = hashText('silence');
/** Marks an owner that has a report against it, so that readers hash only the VIPs of that owner. */
export const ownerTag = (owner: MemberName): number => hashText(`silence of ${owner}`);
export const segmentTag = (owner: MemberName, key: SegmentKey): number =>
  hashText(`silence of ${owner} on ${key}`);
export const vipTag = (owner: MemberName, ip: Ip): number => hashText(`silence of ${owner} at ${ip}`);

/** The member has `verify_vips = false`. */
export const VERIFIES_NOTHING = hashText('verifies nothing');
/** The member's probes get no reply on that segment, not even from a witness. */
export const cannotVerifyTag = (key: SegmentKey): number => hashText(`cannot verify ${key}`);

/** Marks a member on which VIPs have been silent (`failover/silence-history.ts`). */
export const WAS_SILENT = hashText('was silent');
export const wasSilentTag = (subject: Ip | SegmentKey): number => hashText(`was silent for ${subject}`);

/** A layer 2 VIP and its segments. A routed VIP has none. */
export type SilenceSubject = { readonly ip?: Ip; readonly groups?: readonly { readonly key: SegmentKey }[] };

/** Whether the member says that this VIP, or all its VIPs on that segment, did not answer there. */
export function wasSilent({ hashes }: TagSet, { ip, groups }: SilenceSubject): boolean {
  if (!hashes.has(WAS_SILENT) || ip === undefined || groups === undefined) return false;
  return [ip, ...groups.map(({ key }) => key)].some((subject) => hashes.has(wasSilentTag(subject)));
}

/** Whether the member reports any VIP of `owner` as silent. */
export function reportsOwner({ hashes }: TagSet, owner: MemberName): boolean {
  return hashes.has(ownerTag(owner));
}

/** Returns a predicate: whether a member reports that `owner` does not answer for the VIP on this segment. */
export function reportsVip(owner: MemberName, key: SegmentKey, ip: Ip): (tags: TagSet) => boolean {
  const [ofSegment, ofVip] = [segmentTag(owner, key), vipTag(owner, ip)];
  return ({ hashes }) => hashes.has(ofSegment) || hashes.has(ofVip);
}

/** Whether the member can probe VIPs on the segment. With the list `all` it has no room for reports. */
export function canVerify({ list, hashes }: TagSet & { readonly list: unknown }, key: SegmentKey): boolean {
  return list !== 'all' && !hashes.has(VERIFIES_NOTHING) && !hashes.has(cannotVerifyTag(key));
}

/** The most important first. */
export function silenceTags(reports: readonly SilenceReport[]): readonly number[] {
  if (reports.length === 0) return [];
  const whole = reports.filter(({ isAll }) => isAll);
  const single = reports.filter(({ isAll }) => !isAll);
  return [
    HAS_SILENCE,
    ...whole.flatMap(({ owner, segment }) => [ownerTag(owner), segmentTag(owner, segment)]),
    ...single.flatMap(({ owner, ips }) => [ownerTag(owner), ...ips.values().map((ip) => vipTag(owner, ip))]),
  ];
}

/** Adds as many of the tags as fit. They displace nothing. */
export function withSilence(unready: MemberMeta['unready'], tags: readonly number[]): MemberMeta['unready'] {
  if (unready === 'all') return unready;
  // One place is for the weight of a member that is booting.
  const fitting = tags.slice(0, Math.max(0, MAX_UNREADY - 1 - (unready?.length ?? 0)));
  if (fitting.length === 0) return unready;
  return [...new Set([...(unready ?? []), ...fitting])].sort((left, right) => left - right);
}
