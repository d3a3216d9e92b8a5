import { requestedAddresses } from '../../ipam/requests.ts';
import type { ServiceChange } from '../../kube/types.ts';
import { isServed, type ServedClasses } from '../../lib/compat.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';

/** This host's part in serving a new Service: as the allocator, or as the VIP's owner. It decides whether the Service waits for it. */
export type HostRole = Partial<ServedClasses> & {
  readonly isAllocator: boolean;
  /** Whether this host could become the VIP's owner once a Service has it. */
  readonly mayTake: (ip: Ip) => boolean;
  /** Whether this host may have to send ARP or NDP probes for an IP that a Service requests. */
  readonly mayProbe: (ip: Ip) => boolean;
};

/**
 * Whether a Service is waiting for this host to reconcile. A new Service waits for the allocator, then for its VIP's future owner. If
 * all hosts reconciled at once, they could slow down those two or an API server on the same machine.
 */
export function isUrgentChange(
  { before, after }: ServiceChange,
  { isAllocator, mayTake, mayProbe, loadBalancerClass, compat }: HostRole,
): boolean {
  // Always urgent: deleting or changing a Service that has a VIP may remove the VIP, or move it to another host.
  if (after === undefined || (before !== undefined && before.ingress.length > 0)) return true;
  const addresses = after.ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
  // The Service just got its VIP. Urgent if this host may own it; with `externalTrafficPolicy: Local`, any host may.
  if (addresses.length > 0) return after.externalTrafficPolicy === 'Local' || addresses.some(mayTake);
  if (!isServed(after, { loadBalancerClass, compat })) return false;
  if (isAllocator) return true;
  // If a Service requests a specific IP, the future owner probes that IP while the allocator does, so it is urgent there too.
  const request = requestedAddresses(after, compat);
  return request.kind === 'exact' && request.addresses.some(mayProbe);
}
