import type { Ip } from '../lib/ip.ts';
import { after, type Instant } from '../lib/time.ts';
import type { Election } from './election.ts';
import { livenessOf, segmentOf } from './member-segments.ts';
import { isLive } from './membership/member-table.ts';
import type { Member, SegmentKey } from './types.ts';

/** The longest restart of all other hosts that is bridged. A switch may answer ARP for them, so their replies must not count forever. */
export const MAX_RESTART_MS = 15_000;
const MAX_PROBED_PEERS = 2;

/**
 * The IPs of members whose lbd may be restarting. In a subnet without a gateway, their kernels serve as references. Otherwise an
 * owner would consider itself isolated, and release its VIPs, whenever its lbd is the only one that runs.
 */
export function restartingPeersIn(
  key: SegmentKey,
  election: Election,
  startedAt: Instant,
  now: Instant,
): readonly Ip[] {
  const { swim, detector } = election;
  // Such a reply only lets an owner go on. It never ends an isolation, and one of two hosts keeps its VIPs anyway.
  if (election.memberCount < 3 || election.grants().size === 0 || detector.isIsolated(key)) return [];
  const isRecent = (at: Instant) => now < after(at, MAX_RESTART_MS);
  // The failure detector knows of a neighbour's exit even while gossip lists it as alive.
  const exited = detector
    .peers()
    .filter(
      ({ isExcused, failure, lastSeenAt }) =>
        (isExcused || failure?.why === 'process-gone') && isRecent(lastSeenAt),
    );
  // A new process has missed the announcements of the hosts that stopped with it.
  const isNew = isRecent(startedAt);
  const mayBeRestarting = (member: Member): boolean => {
    if (exited.some(({ name }) => name === member.name)) return true;
    const failure = swim.failure(member.name);
    if (failure === undefined) return isNew && isLive(member.state);
    return isRecent(failure.lastSeenAt) && (isNew || livenessOf(member, failure) === 'ended');
  };
  return swim
    .membersToSave()
    .filter(mayBeRestarting)
    .flatMap((member) => segmentOf(member, key)?.ip ?? [])
    .slice(0, MAX_PROBED_PEERS);
}
