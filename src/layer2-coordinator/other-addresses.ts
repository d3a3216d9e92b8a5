import type { MemberMeta } from '../election/types.ts';
import type { HostView } from '../iface/host/nic-selection.ts';
import { type OwnAddress, ownAddresses } from '../iface/host/own-addresses.ts';
import { familyOf } from '../lib/ip.ts';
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
  const isOnlyFallback = ({ ip, mac, isMain }: OwnAddress): boolean =>
    isMain && !segments.some(({ segment }) => segment.mac === mac && familyOf(segment.ip) === familyOf(ip));
  const onSegmentNics = others
    .filter(({ mac }) => macs.has(mac))
    .sort((left, right) => +isOnlyFallback(right) - +isOnlyFallback(left));
  const onOtherNics = others.filter(({ mac }) => !macs.has(mac));
  return [...onSegmentNics, ...onOtherNics].map(({ ip, mac }) => ({ ip, mac }));
}
