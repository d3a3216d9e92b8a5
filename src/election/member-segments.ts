/** Queries on a member's liveness and subnets, as known from gossip. */

import { type Ip, prefixContains } from '../lib/ip.ts';
import { segmentKey } from './segment-key.ts';
import type { Member, MemberFailure, MemberMeta, Segment, SegmentKey } from './types.ts';
import { isExit } from './wire/failure.ts';

/** Whether a member's lbd runs. `ended`: it announced its exit, or its TCP connection closed. `silent`: it is unreachable. */
export type Liveness = 'runs' | 'ended' | 'silent';

export function livenessOf({ state }: Member, failure: MemberFailure | undefined): Liveness {
  if (state === 'left') return 'ended';
  if (failure === undefined) return state === 'dead' ? 'silent' : 'runs';
  return isExit(failure.why) ? 'ended' : 'silent';
}

/** All of the member's subnets, including those in which it is isolated. */
export function segmentsOf({ meta }: Member): readonly Segment[] {
  return meta.isolatedSegments === undefined ? meta.segments : [...meta.segments, ...meta.isolatedSegments];
}

/** Whether the member's NIC in the subnet of `ip` is up, but the member reports that it reaches no other host there. */
export function isIsolatedIn(meta: MemberMeta | undefined, ip: Ip): boolean {
  return meta?.isolatedSegments?.some(({ subnet }) => prefixContains(subnet, ip)) === true;
}

export function segmentOf(member: Pick<Member, 'meta'> | undefined, key: SegmentKey): Segment | undefined {
  return member?.meta.segments.find(({ subnet }) => segmentKey(subnet) === key);
}
