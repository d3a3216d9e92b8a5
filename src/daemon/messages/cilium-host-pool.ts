import type { PoolConfig } from '../../config/types.ts';
import { hasCilium } from '../../iface/host/ebpf-proxy.ts';
import type { Link } from '../../iface/types.ts';
import type { Problem } from '../types.ts';
import { problem } from './problems/problem.ts';

/**
 * Why Cilium makes a pool with `addresses = ["host"]` unsafe for new Services; undefined if it does not. lbd cannot read Cilium's
 * settings, so the operator must confirm them with `cilium_lb_ipam`.
 */
export function ciliumHostPoolProblem(
  pool: Pick<PoolConfig, 'name' | 'rules'> | undefined,
  links: Iterable<Pick<Link, 'name'>>,
): Problem | undefined {
  if (pool === undefined || pool.rules?.ciliumLbIpam === 'none' || !hasCilium(links)) return undefined;
  return problem('host-pool-cilium', { pool: pool.name });
}
