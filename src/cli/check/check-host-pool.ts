import type { Config } from '../../config/types.ts';
import { ciliumHostPoolProblem } from '../../daemon/messages/cilium-host-pool.ts';
import { hostPoolOf } from '../../daemon/plan/host-pool.ts';
import { type Section, warning } from './check-report.ts';
import type { ObservedHost } from './observe-host.ts';

/** Warns if the pool with `addresses = ["host"]` cannot serve Services on this host. */
export function checkHostPool(
  { pools }: Pick<Config, 'pools'>,
  observed: Pick<ObservedHost, 'links'> | string,
): Section {
  const reason =
    typeof observed === 'string' ? undefined : ciliumHostPoolProblem(hostPoolOf(pools), observed.links)?.text;
  const remarks = reason === undefined ? [] : [warning(`The ${reason}. Existing Services keep the address.`)];
  return { title: "The host's own address", remarks };
}
