import type { Service } from '../kube/types.ts';
import { isServed, isServedClass } from '../lib/compat.ts';
import type { Ip } from '../lib/ip.ts';
import { type Claimant, hasOnlyNames, withOnly } from './claimant.ts';
import { isInPool } from './pools.ts';
import type { LeftAlone } from './types.ts';

/** Decides which LoadBalancer Services lbd leaves to other load balancers, and why. */

/** ServiceLB of k3s in metadata.managedFields. It writes only addresses of Nodes, some of which may have been deleted since. */
const SERVICE_LB_MANAGER = 'k3s';

export type Origins = {
  /** See `AllocationInput`. */
  readonly isOthers: (service: Service, ip?: Ip) => boolean;
  readonly isOfHost: (ip: Ip) => boolean;
  /** The addresses that lbd gave this Service, whatever its status says now. */
  readonly former: readonly Ip[];
};

/**
 * The Service without the addresses that another controller gave it, which lbd does not serve. Undefined when it has no other
 * address and had none from lbd: then lbd leaves it alone. A status with only the nodes' addresses is replaced instead.
 */
export function withoutOthers(
  claimant: Claimant,
  { isOthers, isOfHost, former }: Origins,
): Claimant | undefined {
  const { service } = claimant;
  if (hasOnlyNames(claimant)) return former.length === 0 && isOthers(service) ? undefined : claimant;
  const others = claimant.current.filter((place) => !isInPool(place) && isOthers(service, place.ip));
  if (others.length === 0) return claimant;
  const own = claimant.current.filter((place) => !others.includes(place));
  const wasOverwritten = former.some((ip) => !others.some((place) => place.ip === ip));
  if (own.length > 0 || wasOverwritten) return withOnly(claimant, own);
  // The ledger takes these from the Service, and names their hosts.
  const ofHosts = others.filter(({ ip }) => isOfHost(ip));
  const isOfNodes = ofHosts.length === others.length && claimant.hostnames.length === 0;
  return isOfNodes || service.ingressManager === SERVICE_LB_MANAGER ? withOnly(claimant, ofHosts) : undefined;
}

/** Why a LoadBalancer Service has no allocation. */
export function leftAlone(claimant: Claimant): LeftAlone {
  return {
    service: claimant.service,
    cause: causeOf(claimant),
    hasPoolAddress: claimant.role === 'unmanaged',
  };
}

function causeOf(claimant: Claimant): LeftAlone['cause'] {
  const { service, served } = claimant;
  if (!isServedClass(service, served)) return 'class';
  if (!isServed(service, served)) return 'annotation';
  if (service.deleting) return 'deleting';
  return hasOnlyNames(claimant) ? 'host-name' : 'foreign-address';
}
