import type { Ip } from '../../lib/ip.ts';
import type { MemberMeta, MemberName, SegmentKey, TagSet } from '../types.ts';
import { MAX_UNREADY } from './message.ts';
import { hashText } from './rank.ts';

/** Gossip tags by which a member reports silent VIPs: those for which a live owner does not answer ARP or NDP. */

/** The silent VIPs of one owner on a segment: all of them if `isAll`, otherwise `ips`. */
export type SilenceReport = {
  readonly owner: MemberName;
  readonly segment: SegmentKey;
  readonly isAll: boolean;
  readonly ips: ReadonlySet<Ip>;
};

/** Marks a member that reports silent VIPs, so that readers need not hash anything for other members. */
export const HAS_SILENCE_REPORTS = hashText('silence');
/** Names an owner with silent VIPs, so that readers hash only that owner's VIPs. */
export const ownerTag = (owner: MemberName): number => hashText(`silence of ${owner}`);
export const segmentTag = (owner: MemberName, key: SegmentKey): number =>
  hashText(`silence of ${owner} on ${key}`);
export const vipTag = (owner: MemberName, ip: Ip): number => hashText(`silence of ${owner} at ${ip}`);

/** Tag: the member has `verify_vips = false`. */
export const VERIFICATION_OFF = hashText('verifies nothing');
/** Tag: the member's ARP or NDP probes on the segment get no reply, not even from a gateway or another member. */
export const cannotVerifyTag = (key: SegmentKey): number => hashText(`cannot verify ${key}`);

/** Marks a member that recently failed to answer for its own VIPs (`failover/silence-history.ts`). */
export const WAS_SILENT = hashText('was silent');
export const wasSilentTag = (subject: Ip | SegmentKey): number => hashText(`was silent for ${subject}`);

/** A layer 2 VIP and its segments. A routed VIP has none. */
export type SilenceSubject = { readonly ip?: Ip; readonly groups?: readonly { readonly key: SegmentKey }[] };

/** Whether the member reports that it recently failed to answer for this VIP, or for all its VIPs on the segment. */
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
  return list !== 'all' && !hashes.has(VERIFICATION_OFF) && !hashes.has(cannotVerifyTag(key));
}

/** Encodes reports as tags, the most important first. */
export function silenceTags(reports: readonly SilenceReport[]): readonly number[] {
  if (reports.length === 0) return [];
  const segmentReports = reports.filter(({ isAll }) => isAll);
  const vipReports = reports.filter(({ isAll }) => !isAll);
  return [
    HAS_SILENCE_REPORTS,
    ...segmentReports.flatMap(({ owner, segment }) => [ownerTag(owner), segmentTag(owner, segment)]),
    ...vipReports.flatMap(({ owner, ips }) => [
      ownerTag(owner),
      ...ips.values().map((ip) => vipTag(owner, ip)),
    ]),
  ];
}

/** Adds as many of the tags as fit into the free room. */
export function withSilenceTags(
  unready: MemberMeta['unready'],
  tags: readonly number[],
): MemberMeta['unready'] {
  if (unready === 'all') return unready;
  // Reserve one entry for the weight of a booting member.
  const fitting = tags.slice(0, Math.max(0, MAX_UNREADY - 1 - (unready?.length ?? 0)));
  if (fitting.length === 0) return unready;
  return [...new Set([...(unready ?? []), ...fitting])].sort((left, right) => left - right);
}
