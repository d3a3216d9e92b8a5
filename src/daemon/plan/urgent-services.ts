import { requestedAddresses } from '../../ipam/requests.ts';
import type { ServiceChange } from '../../kube/types.ts';
import { isServed, type ServedClasses } from '../../lib/compat.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';

/** The role of this host, which decides whether a Service waits for it. */
export type Role = Partial<ServedClasses> & {
  /** This host is the allocator. */
  readonly isAllocator: boolean;
  /** Whether this host may take the address once a Service has it. */
  readonly mayTake: (ip: Ip) => boolean;
  /** Whether this host may have to probe for an address that a Service requests. */
  readonly mayProbe: (ip: Ip) => boolean;
};

/**
 * Whether a Service waits for this host's next plan. A new Service waits for the allocator, and then for the host that will
 * own its address. If all hosts planned at once, a busy machine would delay those two hosts, or the API server beside them.
 */
export function isWaitedFor(
  { before, after }: ServiceChange,
  { isAllocator, mayTake, mayProbe, loadBalancerClass, compat }: Role,
): boolean {
  // Any other change may end a Service or move its address to another host.
  if (after === undefined || (before !== undefined && before.ingress.length > 0)) return true;
  const addresses = after.ingress.flatMap(({ ip }) => (ip === undefined ? [] : (parseIp(ip) ?? [])));
  // With `Local`, endpoints decide which host takes the address.
  if (addresses.length > 0) return after.externalTrafficPolicy === 'Local' || addresses.some(mayTake);
  if (!isServed(after, { loadBalancerClass, compat })) return false;
  if (isAllocator) return true;
  // If a Service requests an address, the host that would own it probes as well.
  const request = requestedAddresses(after, compat);
  return request.kind === 'exact' && request.addresses.some(mayProbe);
}
