/**
 * Detects a VRRP or HSRP gateway by its virtual MAC. Such an address is a poor BGP peer: the session is reset when the address moves
 * to another router, and only the active router learns the routes.
 */

import type { Mac } from '../lib/mac.ts';

/** The virtual MAC prefixes of VRRP (RFC 9568 7.3) and HSRP (version 1: RFC 2281 4; version 2 and IPv6: Cisco's documentation). */
const SHARED_MACS: readonly (readonly [RegExp, 'VRRP' | 'HSRP'])[] = [
  [/^00:00:5e:00:0[12]:/, 'VRRP'],
  [/^00:00:0c:07:ac:/, 'HSRP'],
  [/^00:00:0c:9f:f/, 'HSRP'],
  [/^00:05:73:a0:0/, 'HSRP'],
];

/** The redundancy protocol that this virtual MAC belongs to; undefined for an ordinary MAC. */
export function redundancyProtocolOf(mac: Mac): 'VRRP' | 'HSRP' | undefined {
  return SHARED_MACS.find(([pattern]) => pattern.test(mac))?.[1];
}
