import type { Peers } from '../../election/peers.ts';
import type { OtherHolder } from '../../kube/lease.ts';

/** Whether the allocator is another host that runs without gossiping with this one. A dead member also holds the Lease until it expires. */
export function isAllocatorOutsideGossip(holder: OtherHolder | undefined, peers: Peers): boolean {
  if (holder === undefined || !peers.areKnown) return false;
  const member = peers.get(holder.name);
  if (member === undefined) return true;
  return member.liveness !== 'runs' && holder.aliveAfter !== undefined && holder.aliveAfter > member.since;
}
