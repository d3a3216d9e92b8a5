import type { Service, ServiceKey } from '../kube/types.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import { inOrderOfArrival } from './deciding-services.ts';
import type { Allocation } from './types.ts';

/** Maps each VIP that `vipsOf` returns to the Service that had it first. That Service names the VIP in DHCP and in external IPAM. */
export function firstHolders(
  allocations: readonly Allocation[],
  services: ReadonlyMap<ServiceKey, Service>,
  vipsOf: (allocation: Allocation) => readonly Ip[],
): ReadonlyMap<Ip, ServiceKey> {
  const firstByVip = new Map<Ip, ServiceKey>();
  const sharersByVip = new Map<Ip, Set<ServiceKey>>();
  for (const allocation of allocations)
    for (const ip of vipsOf(allocation)) {
      const other = firstByVip.get(ip);
      if (other === undefined) firstByVip.set(ip, allocation.service);
      else sharersByVip.set(ip, (sharersByVip.get(ip) ?? new Set([other])).add(allocation.service));
    }
  for (const [ip, keys] of sharersByVip) {
    const sharers = [...keys].flatMap((key) => services.get(key) ?? []);
    // A Service that is only about to get the VIP has no record of its arrival yet.
    const holders = sharers.filter(({ ingress }) => ingress.some((entry) => entry.ip === ip));
    const [first] = inOrderOfArrival(holders.length > 0 ? holders : sharers, familyOf(ip));
    if (first !== undefined) firstByVip.set(ip, first.key);
  }
  return firstByVip;
}
