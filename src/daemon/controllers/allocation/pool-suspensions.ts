import { servingPools } from '../../../config/serving-pools.ts';
import type { SuspendedRange } from '../../../ipam/types.ts';
import { problem, problemList } from '../../messages/problems/problem.ts';
import { subnetConflicts } from '../../state/subnet-conflicts.ts';
import type { Problem } from '../../types.ts';
import type { ClusterSubsystem } from '../cluster-subsystem.ts';
import type { Context } from '../context.ts';
import type { NetworkSubsystem } from '../network/subsystem.ts';

/** The addresses of layer 2 pools that lbd must not allocate for now, and why. Services keep the VIPs that they have. */
type Suspensions = { readonly ranges: readonly SuspendedRange[]; readonly problems: readonly Problem[] };

/** Returns a function that finds the suspended addresses of layer 2 pools in the current state of the host, gossip and the cluster. */
export function trackSuspensions(
  { currentConfig, peers }: Context,
  { cluster, network }: { readonly cluster: ClusterSubsystem; readonly network: NetworkSubsystem },
): () => Suspensions {
  return () => {
    const host = network.host();
    if (host.vipNetworks === undefined) return { ranges: [], problems: [] };
    const config = currentConfig();
    const nodes = [...cluster.client.nodes().values()];
    const conflicts = subnetConflicts({
      host,
      routes: network.rtnetlink.observed().routes,
      clusterNetworks: cluster.networks(),
      otherHosts: [
        ...peers()
          .others.filter(({ isConfirmedDown }) => !isConfirmedDown)
          .map(({ name, addresses, meta }) => ({
            name,
            subnets: addresses.map(({ subnet }) => subnet),
            ips: [meta.endpoint.ip],
          })),
        ...nodes.map(({ name, internalIps }) => ({ name, subnets: [], ips: internalIps })),
      ],
      poolRanges: servingPools(config).flatMap(({ ranges }) => ranges),
    });
    return {
      ranges: conflicts.flatMap(({ network: { ranges }, text }) =>
        ranges.map((range) => ({ range, reason: `its subnet ${text}` })),
      ),
      problems: problemList(conflicts, ({ network: { name }, text }) =>
        problem('subnet-overlaps', { network: name, reason: text }),
      ),
    };
  };
}
