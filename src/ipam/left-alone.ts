/**
 * Decides which LoadBalancer Services lbd leaves to other load balancers, and why.
 *
 * lbd adopts the addresses in a status that are in its pools. It rewrites such a status only where traffic depends on it, because the
 * previous controller may still be running, or may return. So it keeps host names, ports and that controller's conditions, but rewrites an
 * IP that cannot be a VIP and, with `compat`, `ipMode: Proxy`. A status with only node addresses, as k3s ServiceLB writes it, is replaced as
 * soon as lbd has a VIP for the Service. The address of a `"host"` pool is kept.
 */

import type { Service } from '../kube/types.ts';
import { isServed, isServedClass } from '../lib/compat.ts';
import type { Ip } from '../lib/ip.ts';
import { isInPool } from './pools.ts';
import type { IgnoredService } from './types.ts';
import { hasOnlyHostNames, type VipRequester, withOnlyVips } from './vip-requester.ts';

/** The name of k3s ServiceLB in metadata.managedFields. Every IP that it wrote is a node IP, even if that Node no longer exists. */
const SERVICE_LB_MANAGER = 'k3s';

export type VipOriginChecks = {
  /** Whether another load balancer wrote this IP to the Service's status. Without `ip`: whether it wrote the whole status. */
  readonly isForeign: (service: Service, ip?: Ip) => boolean;
  readonly isHostIp: (ip: Ip) => boolean;
  /** The VIPs that lbd assigned to this Service, regardless of its current status. */
  readonly former: readonly Ip[];
};

/**
 * Returns the Service without the IPs that another controller assigned. Returns undefined if the Service belongs to that controller,
 * because it has no other VIP and never had one from lbd. lbd does take over a Service whose status has only node IPs.
 */
export function withoutForeignIps(
  requester: VipRequester,
  { isForeign, isHostIp, former }: VipOriginChecks,
): VipRequester | undefined {
  const { service } = requester;
  if (hasOnlyHostNames(requester)) return former.length === 0 && isForeign(service) ? undefined : requester;
  const foreign = requester.current.filter((vip) => !isInPool(vip) && isForeign(service, vip.ip));
  if (foreign.length === 0) return requester;
  const own = requester.current.filter((vip) => !foreign.includes(vip));
  const wasOverwritten = former.some((ip) => !foreign.some((vip) => vip.ip === ip));
  if (own.length > 0 || wasOverwritten) return withOnlyVips(requester, own);
  // Keep the hosts' own IPs among the Service's VIPs, so that they are later rejected with a message that names the host.
  const hostIps = foreign.filter(({ ip }) => isHostIp(ip));
  const hasOnlyNodeIps = hostIps.length === foreign.length && requester.hostnames.length === 0;
  return hasOnlyNodeIps || service.ingressManager === SERVICE_LB_MANAGER
    ? withOnlyVips(requester, hostIps)
    : undefined;
}

export function ignoredServiceOf(requester: VipRequester): IgnoredService {
  return {
    service: requester.service,
    cause: causeOf(requester),
    hasPoolAddress: requester.role === 'unmanaged',
  };
}

function causeOf(requester: VipRequester): IgnoredService['cause'] {
  const { service, servedClasses } = requester;
  if (!isServedClass(service, servedClasses)) return 'class';
  if (!isServed(service, servedClasses)) return 'annotation';
  if (service.deleting) return 'deleting';
  return hasOnlyHostNames(requester) ? 'host-name' : 'foreign-address';
}
