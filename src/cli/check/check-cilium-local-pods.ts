/** Warns where this host drops the requests from a VIP network that Cilium has rewritten to a local pod. */

import type { Config } from '../../config/types.ts';
import { nicsFailingRpFilter } from '../../features/service-ports-only/local-backends.ts';
import { networkFilters } from '../../features/service-ports-only/network-filters.ts';
import { hasStrictRpFilter } from '../../iface/io/rp-filter.ts';
import { type Remark, warning } from './check-report.ts';
import type { ObservedHost } from './observe-host.ts';

/** For a node where Cilium replaces kube-proxy. `hasBpfHostRouting` is undefined if the agent could not be asked. */
export function checkCiliumLocalPods(
  { pools }: Pick<Config, 'pools'>,
  observed: Pick<ObservedHost, 'host' | 'links' | 'addresses' | 'routes'>,
  hasBpfHostRouting: boolean | undefined,
  isStrict = hasStrictRpFilter,
): readonly Remark[] {
  if (hasBpfHostRouting === true) return [];
  const condition = `${hasBpfHostRouting === undefined ? 'If' : 'Because'} Cilium uses legacy host routing`;
  const v4Nics = (observed.host.vipNetworks ?? []).flatMap(({ nic, family }) =>
    nic && family === 'v4' ? nic : [],
  );
  return [
    ...networkFilters(observed, pools).closedNics.map(({ name }) =>
      warning(
        `${condition}, lbd's filter drops connections from ${name} to pods on this node. ` +
          `Use BPF host routing (bpf.masquerade=true), or give ${name} a static address. Both open pods to that network.`,
      ),
    ),
    ...nicsFailingRpFilter(v4Nics, observed.routes, isStrict).map((name) =>
      warning(
        `${condition}, rp_filter = 1 on ${name} drops IPv4 connections to pods on this node. Set it to 2.`,
      ),
    ),
  ];
}
