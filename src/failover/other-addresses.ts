import type { MemberMeta } from '../election/types.ts';
import { metaBytes } from '../election/wire/codec.ts';
import { MAX_META_BYTES, MAX_SEGMENTS } from '../election/wire/message.ts';
import type { HostView } from '../iface/host/nic-selection.ts';
import { type OwnAddress, ownAddresses } from '../iface/host/own-addresses.ts';
import { familyOf } from '../lib/ip.ts';
import type { OwnSegment } from './own-segments.ts';

export type OtherAddress = NonNullable<MemberMeta['others']>[number];

/**
 * This host's IPs besides the one in each segment, gossiped so that none becomes a VIP. The list may be truncated, so IPs on NICs
 * with a segment come first, led by the main IP of a family without a segment, which is a fallback gossip endpoint. Pure.
 */
export function otherAddresses(host: HostView, segments: readonly OwnSegment[]): readonly OtherAddress[] {
  const segmentIps = new Set(segments.map(({ segment }) => segment.ip));
  const macs = new Set(segments.map(({ segment }) => segment.mac));
  const others = ownAddresses(host).filter(({ ip }) => !segmentIps.has(ip));
  if (others.length === 0) return [];
  const isOnlyFallback = ({ ip, mac, isMain }: OwnAddress): boolean =>
    isMain && !segments.some(({ segment }) => segment.mac === mac && familyOf(segment.ip) === familyOf(ip));
  const onSegmentNics = others
    .filter(({ mac }) => macs.has(mac))
    .sort((left, right) => +isOnlyFallback(right) - +isOnlyFallback(left));
  const onOtherNics = others.filter(({ mac }) => !macs.has(mac));
  // lbd 0.1.0 falls back to the first two addresses of this list, so begin with those that it would try without the list.
  const legacyFallbacks = segments.map(({ segment }) => segment).slice(0, LEGACY_FALLBACK_COUNT);
  return [...legacyFallbacks, ...onSegmentNics, ...onOtherNics].map(({ ip, mac }) => ({ ip, mac }));
}

/** Two for lbd 0.1.0 to try, and one more because it skips the gossip endpoint. */
const LEGACY_FALLBACK_COUNT = 3;

/** Adds as many of `others` as fit into the metadata. */
export function withOthers(meta: MemberMeta, others: readonly OtherAddress[]): MemberMeta {
  for (let count = Math.min(others.length, MAX_SEGMENTS - meta.segments.length); count > 0; count--) {
    const advertised = { ...meta, others: others.slice(0, count) };
    if (metaBytes(advertised) <= MAX_META_BYTES) return advertised;
  }
  return meta;
}
