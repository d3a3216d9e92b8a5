import type { PoolConfig } from '../../config/types.ts';
import { hasCilium } from '../../iface/host/ebpf-proxy.ts';
import type { Link } from '../../iface/types.ts';

/**
 * Why the pool with `addresses = ["host"]` serves no new Service on a host with these links; undefined when it does. lbd cannot read
 * Cilium's settings, so the operator has to confirm this one.
 */
export function ciliumObjection(
  pool: Pick<PoolConfig, 'name' | 'rules'> | undefined,
  links: Iterable<Pick<Link, 'name'>>,
): string | undefined {
  if (pool === undefined || pool.rules?.ciliumLbIpam === 'none' || !hasCilium(links)) return undefined;
  return `pool "${pool.name}" is disabled for new Services: by default, Cilium drops traffic to all other ports of a Service's IP, including SSH and the API server. Set defaultLBServiceIPAM=none in Cilium, then cilium_lb_ipam = "none" in the pool`;
}
