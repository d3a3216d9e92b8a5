/** Gossip tags (hashes in a member's metadata) that report silent VIPs: those whose live owner does not answer ARP or NDP. */

import type { Ip } from '../../lib/ip.ts';
import type { MemberMeta, MemberName, SegmentKey, TagSet } from '../types.ts';
import { MAX_UNREADY } from './message.ts';
import { hashText } from './rank.ts';

/** The VIPs in one subnet for which an owner does not answer ARP or NDP: all of its VIPs if `isAll`, otherwise `ips`. */
export type SilenceReport = {
  readonly owner: MemberName;
  readonly segment: SegmentKey;
  readonly isAll: boolean;
  readonly ips: ReadonlySet<Ip>;
};

/** Gossip flag: the member reports VIPs that do not answer ARP or NDP. Receivers look for reports only in members with this flag. */
export const HAS_SILENCE_REPORTS = hashText('silence');
/** Gossip tag: `owner` does not answer ARP or NDP for some VIP. Receivers then need to check only that owner's VIPs. */
export const silentOwnerTag = (owner: MemberName): number => hashText(`silence of ${owner}`);
export const silentSegmentTag = (owner: MemberName, key: SegmentKey): number =>
  hashText(`silence of ${owner} on ${key}`);
export const silentVipTag = (owner: MemberName, ip: Ip): number => hashText(`silence of ${owner} at ${ip}`);

/** Gossip tag: the member has `verify_vips = false`, so it does not probe other hosts' VIPs. */
export const VERIFICATION_OFF_TAG = hashText('verifies nothing');
/** Gossip tag: the member's ARP or NDP probes in this subnet get no reply, not even from a gateway or another member. */
export const cannotVerifyTag = (key: SegmentKey): number => hashText(`cannot verify ${key}`);

/** Gossip tag: the member recently failed to answer ARP or NDP for its own VIPs (`layer2-coordinator/silence-history.ts`). */
export const WAS_SILENT_TAG = hashText('was silent');
export const wasSilentTag = (subject: Ip | SegmentKey): number => hashText(`was silent for ${subject}`);

/** A layer 2 VIP and the subnets that contain it, as input to `wasSilent()`. A routed VIP has no such subnets. */
export type SilenceSubject = { readonly ip?: Ip; readonly groups?: readonly { readonly key: SegmentKey }[] };

/** Whether the member gossips that it recently failed to answer ARP or NDP for this VIP, or for all its VIPs in that subnet. */
export function wasSilent({ hashes }: TagSet, { ip, groups }: SilenceSubject): boolean {
  if (!hashes.has(WAS_SILENT_TAG) || ip === undefined || groups === undefined) return false;
  return [ip, ...groups.map(({ key }) => key)].some((subject) => hashes.has(wasSilentTag(subject)));
}

/** Whether the member reports that `owner` does not answer ARP or NDP for at least one VIP. */
export function reportsOwner({ hashes }: TagSet, owner: MemberName): boolean {
  return hashes.has(silentOwnerTag(owner));
}

/** Returns a test for whether a member reports that `owner` does not answer ARP or NDP for the VIP in this subnet. */
export function reportsVip(owner: MemberName, key: SegmentKey, ip: Ip): (tags: TagSet) => boolean {
  const [ofSegment, ofVip] = [silentSegmentTag(owner, key), silentVipTag(owner, ip)];
  return ({ hashes }) => hashes.has(ofSegment) || hashes.has(ofVip);
}

/** Whether the member can probe VIPs in the subnet and gossip the result. An `unready` list of `all` has no room for results. */
export function canVerify({ list, hashes }: TagSet & { readonly list: unknown }, key: SegmentKey): boolean {
  return list !== 'all' && !hashes.has(VERIFICATION_OFF_TAG) && !hashes.has(cannotVerifyTag(key));
}

/** Encodes reports of VIPs that do not answer ARP or NDP as gossip tags. Whole subnets come first, in case not all tags fit. */
export function silenceTags(reports: readonly SilenceReport[]): readonly number[] {
  if (reports.length === 0) return [];
  const segmentReports = reports.filter(({ isAll }) => isAll);
  const vipReports = reports.filter(({ isAll }) => !isAll);
  return [
    HAS_SILENCE_REPORTS,
    ...segmentReports.flatMap(({ owner, segment }) => [
      silentOwnerTag(owner),
      silentSegmentTag(owner, segment),
    ]),
    ...vipReports.flatMap(({ owner, ips }) => [
      silentOwnerTag(owner),
      ...ips.values().map((ip) => silentVipTag(owner, ip)),
    ]),
  ];
}

/** Adds as many of these gossip tags to a member's `unready` list as fit. */
export function withSilenceTags(
  unready: MemberMeta['unready'],
  tags: readonly number[],
): MemberMeta['unready'] {
  if (unready === 'all') return unready;
  // Keep one entry of the list free, because a booting member sends its weight there.
  const fitting = tags.slice(0, Math.max(0, MAX_UNREADY - 1 - (unready?.length ?? 0)));
  if (fitting.length === 0) return unready;
  return [...new Set([...(unready ?? []), ...fitting])].sort((left, right) => left - right);
}
