import { requestedAddresses } from '../../ipam/requests.ts';
import type { ServiceChange } from '../../kube/types.ts';
import { isServed, type ServedClasses } from '../../lib/compat.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';

/** What this host does for a new Service: it may allocate the VIP, probe it or own it. */
export type HostRole = Partial<ServedClasses> & {
  readonly isAllocator: boolean;
  /** Whether this host could become the VIP's owner once a Service has it. */
  readonly mayTake: (ip: Ip) => boolean;
  /** Whether this host may have to send ARP or NDP probes for an IP that a Service requests. */
  readonly mayProbe: (ip: Ip) => boolean;
};

/**
 * Whether this host should reconcile a Service change at once. A new Service is urgent only for the allocator and the VIP's future
 * owner. The other hosts wait, so that they do not slow down those two or an API server on the same machine.
 */
export function isUrgentChange(
  { before, after }: ServiceChange,
  { isAllocator, mayTake, mayProbe, loadBalancerClass, compat }: HostRole,
): boolean {
  // Always urgent: deleting or changing a Service that has a VIP may remove the VIP, or move it to another host.
  if (after === undefined || (before !== undefined && before.ingress.length > 0)) return true;
  const addresses = after.ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
  // The Service just got its VIP, which is urgent for a possible owner. With `externalTrafficPolicy: Local`, that can be any host.
  if (addresses.length > 0) return after.externalTrafficPolicy === 'Local' || addresses.some(mayTake);
  if (!isServed(after, { loadBalancerClass, compat })) return false;
  if (isAllocator) return true;
  // A request for a specific IP is also urgent for its future owner, which probes the IP at the same time as the allocator.
  const request = requestedAddresses(after, compat);
  return request.kind === 'exact' && request.addresses.some(mayProbe);
}
