/** Splits IPv6 addresses into a /64 prefix and a host part (interface identifier), which is written like `::1:7`. */

import { FAMILY_BITS, familyOf, type Ip, ipFromNumber, ipToNumber, type Prefix, prefixOf } from './ip.ts';

/** The prefix length of an IPv6 subnet (RFC 4291 2.5.4). */
const PREFIX_LENGTH = 64;
const HOST_BITS = FAMILY_BITS.v6 - PREFIX_LENGTH;

export function isHostPart(ip: Ip): boolean {
  return familyOf(ip) === 'v6' && ipToNumber(ip) >> BigInt(HOST_BITS) === 0n;
}

export function hostPartOf(ip: Ip): Ip {
  return ipFromNumber('v6', BigInt.asUintN(HOST_BITS, ipToNumber(ip)));
}

/** Whether the IP is an IPv6 ULA, in `fc00::/7` (RFC 4193). */
export function isUniqueLocal(ip: Ip): boolean {
  return familyOf(ip) === 'v6' && ipToNumber(ip) >> 121n === 0xfcn >> 1n;
}

export function networkOf(ip: Ip): Prefix {
  return prefixOf(ip, PREFIX_LENGTH);
}

/** Replaces the first 64 bits of an IPv6 address with another /64 prefix. */
export function withPrefix(ip: Ip, { network }: Prefix): Ip {
  return ipFromNumber('v6', ipToNumber(network) | BigInt.asUintN(HOST_BITS, ipToNumber(ip)));
}
