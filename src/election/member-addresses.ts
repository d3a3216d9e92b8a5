/** The addresses at which a member can be reached besides its gossip endpoint. */

import type { Ip } from '../lib/ip.ts';
import { segmentOf } from './member-segments.ts';
import type { Endpoint, Member, SegmentKey } from './types.ts';

/** How many of a member's other IPs are tried when its gossip endpoint is unreachable. It may reply on another NIC. */
const MAX_FALLBACK_ENDPOINTS = 2;

/** The member's IP and gossip port in this subnet; undefined if it is not known to be there. */
export function addressOn({ meta }: Member, segment: SegmentKey): Endpoint | undefined {
  const found = segmentOf({ meta }, segment);
  return found === undefined ? undefined : { ip: found.ip, port: meta.endpoint.port };
}

/** A member's other endpoints, for when its gossip endpoint fails. Its isolated subnets come first, and secondary IPs last. */
export function fallbackEndpoints({ meta }: Member): readonly Endpoint[] {
  const { endpoint, segments, isolatedSegments = [], others = [] } = meta;
  const allSegments = [...isolatedSegments, ...segments];
  const secondaries = others.filter(({ mac }) => allSegments.some((segment) => segment.mac === mac));
  const ips = new Set([...allSegments, ...secondaries].map(({ ip }) => ip));
  ips.delete(endpoint.ip);
  return [...ips].slice(0, MAX_FALLBACK_ENDPOINTS).map((ip) => ({ ip, port: endpoint.port }));
}

/** All IPs that a member gossips as its own. */
export function addressesOf({ meta }: Pick<Member, 'meta'>): readonly Ip[] {
  const { endpoint, segments, others = [] } = meta;
  return [endpoint, ...segments, ...others].map(({ ip }) => ip);
}
