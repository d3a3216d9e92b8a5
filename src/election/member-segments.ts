import type { Ip } from '../lib/ip.ts';
import { segmentKey } from './segment-key.ts';
import type { Member, Segment, SegmentKey, Silence } from './types.ts';

/** What gossip knows about a member and each of its subnets. */

/** `ended`: its lbd said so, or its kernel closed the connection. */
export type Life = 'runs' | 'ended' | 'silent';

export function lifeOf({ state }: Member, silence: Silence | undefined): Life {
  if (state === 'left') return 'ended';
  if (silence === undefined) return state === 'dead' ? 'silent' : 'runs';
  return silence.why === 'process-gone' || silence.why === 'restarting' ? 'ended' : 'silent';
}

/** Includes the segments on which the member is isolated. */
export function segmentsOf({ meta }: Member): readonly Segment[] {
  return meta.cutOff === undefined ? meta.segments : [...meta.segments, ...meta.cutOff];
}

export function segmentOf(member: Pick<Member, 'meta'> | undefined, key: SegmentKey): Segment | undefined {
  return member?.meta.segments.find(({ subnet }) => segmentKey(subnet) === key);
}

/** Whether lbd runs on the member, and is not isolated in the subnet where it has this address. */
export function isHeardAt(member: Member, silence: Silence | undefined, ip: Ip): boolean {
  return lifeOf(member, silence) === 'runs' && member.meta.segments.some((segment) => segment.ip === ip);
}
