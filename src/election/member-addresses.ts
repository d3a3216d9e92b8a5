import type { Ip } from '../lib/ip.ts';
import { segmentOf } from './member-segments.ts';
import type { Endpoint, Member, SegmentKey } from './types.ts';

/** Addresses at which a member can be reached, beside its gossip endpoint. */

/** How many other addresses to try: a member whose endpoint does not answer may do so on another NIC. */
const OTHER_WAYS = 2;

/** The member's address on `segment`, at which it was heard; undefined when it is not known to be on that segment. */
export function addressOn({ meta }: Member, segment: SegmentKey): Endpoint | undefined {
  const there = segmentOf({ meta }, segment);
  return there === undefined ? undefined : { ip: there.ip, port: meta.endpoint.port };
}

/**
 * Other addresses of a member. Those on segments from which it is cut off come first, because it may be back there first.
 * Further addresses of the NICs on its segments come last.
 */
export function otherWays({ meta }: Member): readonly Endpoint[] {
  const { endpoint, segments, cutOff = [], others = [] } = meta;
  const known = [...cutOff, ...segments];
  const further = others.filter(({ mac }) => known.some((segment) => segment.mac === mac));
  const ways = new Set([...known, ...further].map(({ ip }) => ip));
  ways.delete(endpoint.ip);
  return [...ways].slice(0, OTHER_WAYS).map((ip) => ({ ip, port: endpoint.port }));
}

/** All addresses by which other hosts know a member. */
export function addressesOf({ meta }: Pick<Member, 'meta'>): readonly Ip[] {
  const { endpoint, segments, others = [] } = meta;
  return [endpoint, ...segments, ...others].map(({ ip }) => ip);
}
