import type { MemberMeta } from '../election/types.ts';
import { metaBytes } from '../election/wire/codec.ts';
import { MAX_META_BYTES } from '../election/wire/message.ts';
import type { HostView } from '../iface/host/nic-selection.ts';
import { type OwnAddress, ownAddresses } from '../iface/host/own-addresses.ts';
import { familyOf } from '../lib/ip.ts';
import { freeEntries } from './own-networks.ts';
import type { OwnSegment } from './own-segments.ts';

export type OtherAddress = NonNullable<MemberMeta['others']>[number];

/**
 * This host's secondary IPs: all except its main IP in each gossiped subnet. They are gossiped so that none becomes a VIP. The list
 * may be truncated, so IPs on the gossiped NICs come first, led by those usable as fallback gossip endpoints. Pure.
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
  // lbd 0.1.0 uses the first two IPs of this list as fallback gossip endpoints. So begin with the main IP of each subnet.
  const legacyFallbacks = segments.map(({ segment }) => segment).slice(0, LEGACY_FALLBACK_COUNT);
  return [...legacyFallbacks, ...onSegmentNics, ...onOtherNics].map(({ ip, mac }) => ({ ip, mac }));
}

/** How many main IPs lead the list. lbd 0.1.0 tries two as fallback gossip endpoints, and skips the one that is the primary endpoint. */
const LEGACY_FALLBACK_COUNT = 3;

/** Adds as many of this host's further IPs to its gossip metadata as the size limit allows. */
export function withOthers(meta: MemberMeta, others: readonly OtherAddress[]): MemberMeta {
  for (let count = Math.min(others.length, freeEntries(meta)); count > 0; count--) {
    const advertised = { ...meta, others: others.slice(0, count) };
    if (metaBytes(advertised) <= MAX_META_BYTES) return advertised;
  }
  return meta;
}
