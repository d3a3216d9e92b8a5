/**
 * Orders the host's own addresses. lbd uses the first one that fits as the host's IP in gossip, routes and nftables rules. The order of
 * arrival does not suffice: an address that the network manager removes and adds again would stay behind all others.
 */

import { FAMILY_BITS, familyOf } from '../../lib/ip.ts';
import { IFA_F_DEPRECATED, IFA_F_SECONDARY } from '../netlink/netlink-constants.ts';
import type { KernelAddress } from '../types.ts';

/** IPv4 before IPv6 and by link, as the kernel lists them. On each link, the base addresses come first. */
export function compareOwnAddresses(left: KernelAddress, right: KernelAddress): number {
  return (
    FAMILY_BITS[familyOf(left.ip)] - FAMILY_BITS[familyOf(right.ip)] ||
    left.ifIndex - right.ifIndex ||
    Number(isBaseAddress(right)) - Number(isBaseAddress(left))
  );
}

/** Whether this is a subnet's primary IPv4 address or a static IPv6 address, unlike an alias, a floating IP or an address from SLAAC. */
export function isBaseAddress({ ip, prefixLength, flags, validSeconds }: KernelAddress): boolean {
  const family = familyOf(ip);
  if (prefixLength === FAMILY_BITS[family]) return false;
  if (family === 'v4') return (flags & IFA_F_SECONDARY) === 0;
  return (flags & IFA_F_DEPRECATED) === 0 && !Number.isFinite(validSeconds);
}
