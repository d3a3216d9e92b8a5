import { formatPrefix, type Ip, type Prefix } from '../lib/ip.ts';
import type { SegmentKey } from './types.ts';

/** The map key of a segment (a subnet that hosts share): the subnet in CIDR notation. */
export function segmentKey(subnet: Prefix): SegmentKey {
  return formatPrefix(subnet) as SegmentKey;
}

export function segmentSubnet(key: SegmentKey): Prefix {
  const slash = key.indexOf('/');
  return { network: key.slice(0, slash) as Ip, length: Number(key.slice(slash + 1)) };
}
