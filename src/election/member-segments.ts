import type { Ip } from '../lib/ip.ts';
import { segmentKey } from './segment-key.ts';
import type { Member, MemberFailure, Segment, SegmentKey } from './types.ts';

/** Queries on a member's liveness and segments, as known from gossip. */

/** `ended`: the member's lbd announced its exit, or its kernel closed the TCP connection. */
export type Liveness = 'runs' | 'ended' | 'silent';

export function livenessOf({ state }: Member, failure: MemberFailure | undefined): Liveness {
  if (state === 'left') return 'ended';
  if (failure === undefined) return state === 'dead' ? 'silent' : 'runs';
  return failure.why === 'process-gone' || failure.why === 'restarting' ? 'ended' : 'silent';
}

/** Includes the segments on which the member is isolated. */
export function segmentsOf({ meta }: Member): readonly Segment[] {
  return meta.isolatedSegments === undefined ? meta.segments : [...meta.segments, ...meta.isolatedSegments];
}

export function segmentOf(member: Pick<Member, 'meta'> | undefined, key: SegmentKey): Segment | undefined {
  return member?.meta.segments.find(({ subnet }) => segmentKey(subnet) === key);
}

/** Whether lbd runs on the member, and is not isolated on the segment of its address `ip`. */
export function isRunningAt(member: Member, failure: MemberFailure | undefined, ip: Ip): boolean {
  return livenessOf(member, failure) === 'runs' && member.meta.segments.some((segment) => segment.ip === ip);
}
