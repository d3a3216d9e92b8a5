import type { ClusterSubsystem } from '../../../act/cluster-subsystem.ts';
import type { Context } from '../../../act/context.ts';
import type { NetworkSubsystem } from '../../../act/network/subsystem.ts';
import type { RoutedSubsystem } from '../../../act/routed-subsystem.ts';
import { LeaseService } from './lease-service.ts';

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly routed: RoutedSubsystem;
};

/** Pools with `ipam = "dhcp"`. This is not a `Feature`, because the allocation itself has to know about leases. */
export function buildDhcp(context: Context, { cluster, network, routed }: Sources): LeaseService {
  const leases = new LeaseService({
    ...context,
    cluster: cluster.client,
    host: network.host,
    isHeld: network.isHeld,
    verdict: routed.verdict,
    random: Math.random,
  });
  context.changes.on('vip-report', ({ report }) => {
    if (report.kind === 'held' || report.kind === 'dropped') leases.moved(report.ip);
  });
  return leases;
}
