import type { PoolConfig } from '../../config/types.ts';
import { hasCilium } from '../../iface/host/ebpf-proxy.ts';
import type { Link } from '../../iface/types.ts';

/**
 * Why Cilium makes a pool with `addresses = ["host"]` unsafe for new Services; undefined if it does not. lbd cannot read Cilium's
 * settings, so the operator must confirm them with `cilium_lb_ipam`.
 */
export function ciliumHostPoolError(
  pool: Pick<PoolConfig, 'name' | 'rules'> | undefined,
  links: Iterable<Pick<Link, 'name'>>,
): string | undefined {
  if (pool === undefined || pool.rules?.ciliumLbIpam === 'none' || !hasCilium(links)) return undefined;
  return `pool "${pool.name}" is disabled for new Services: by default, Cilium drops traffic to all other ports of a Service's IP, including SSH and the API server. Set defaultLBServiceIPAM=none in Cilium, then cilium_lb_ipam = "none" in the pool`;
}
