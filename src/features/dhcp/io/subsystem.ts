import type { ClusterSubsystem } from '../../../daemon/controllers/cluster-subsystem.ts';
import type { Context } from '../../../daemon/controllers/context.ts';
import type { NetworkSubsystem } from '../../../daemon/controllers/network/subsystem.ts';
import type { RoutedSubsystem } from '../../../daemon/controllers/routed-subsystem.ts';
import { LeaseController } from './lease-controller.ts';

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly routed: RoutedSubsystem;
};

/** Builds the controller for pools with `ipam = "dhcp"`. It is not an optional `Feature`, because VIP allocation depends on it. */
export function buildDhcp(context: Context, { cluster, network, routed }: Sources): LeaseController {
  const leases = new LeaseController({
    ...context,
    cluster: cluster.client,
    host: network.host,
    isHeld: network.isHeld,
    availabilityOf: routed.availabilityOf,
    random: Math.random,
  });
  context.changes.on('vip-report', ({ report }) => {
    if (report.kind === 'held' || report.kind === 'dropped') leases.onVipMoved(report.ip);
  });
  return leases;
}
