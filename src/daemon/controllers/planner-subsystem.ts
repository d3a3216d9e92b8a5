import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { threadCpuMs } from '../../sys/clock.ts';
import { resetConnections } from '../../sys/sockets/socket-queries.ts';
import type { PoolHistory } from './allocation/pool-history.ts';
import { type SourceLookups, SourceRecords } from './allocation/source-records.ts';
import type { AllocationSubsystem } from './allocation/subsystem.ts';
import type { ChecksSubsystem } from './checks-subsystem.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import type { Features } from './feature.ts';
import type { HostsSubsystem } from './hosts-subsystem.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';
import { ReconcileScheduler } from './reconcile/scheduler.ts';
import { Reconciler, type ReconcilerDeps } from './reconciler.ts';
import { ReportLog } from './report-log.ts';
import type { RoutedSubsystem } from './routed-subsystem.ts';

export type PlannerSubsystem = ReturnType<typeof buildPlanner>;

type Sources = {
  readonly configuration: { readonly history: PoolHistory };
  readonly dhcp: Pick<SourceLookups, 'leaseOf'>;
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hosts: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly allocation: AllocationSubsystem;
  readonly checks: ChecksSubsystem;
  readonly features: Features;
};

/** Wires the reconciler to the other subsystems, and routes their change events to its triggers. */
export function buildPlanner(context: Context, sources: Sources, parts: ReconcilerDeps['controllers']) {
  const { logger, now, changes } = context;
  const { cluster, network, hosts, routed, allocation, checks, features } = sources;
  const { history } = sources.configuration;
  const scheduler = new ReconcileScheduler(
    (isForEndpoints) => reconciler.reconcile(isForEndpoints),
    now,
    threadCpuMs,
  );
  const reconciler: Reconciler = new Reconciler({
    config: context.currentConfig,
    election: context.election,
    cluster: cluster.client,
    endpointsOf: cluster.endpointsOf,
    formerAddresses: cluster.former,
    nodeWatch: cluster.nodeWatch,
    layer2: network.local,
    hostAddresses: hosts.addresses,
    prefixPool: hosts.prefixPool,
    ciliumNodes: hosts.ciliumNodes,
    vipModes: routed.places,
    routed: routed.virtual,
    outages: routed.outages,
    delayedWithdrawals: routed.selectors.departures,
    standby: routed.standby,
    routeClasses: routed.routeClasses,
    bgp: routed.bgp,
    protectedAddresses: allocation.needs,
    externalIpam: allocation.registers,
    reassignments: allocation.reassignments,
    hostPool: allocation.hostPool,
    addressChecks: checks.statics,
    kubeProxyHealth: checks.kubeProxy,
    podMoves: checks.podMoves,
    features,
    poolHistory: history,
    sourceRecords: new SourceRecords({
      spanOf: (ip) => history.spanOf(ip),
      leaseOf: (service) => sources.dhcp.leaseOf(service),
      version: context.currentConfig,
    }),
    scheduler,
    // Count the endpoints for BGP in a step of its own, because that is slow after thousands of EndpointSlices changed.
    controllers: () => [{ plan: () => void cluster.endpointsOf() }, ...parts()],
    logger,
    now,
  });
  const reportLog = new ReportLog(logger);
  const report = (named: NamedReport): void => {
    const { report: what, services } = named;
    const rival = what.kind === 'rival-heard' ? network.failover.memberWith(what.mac) : undefined;
    reportLog.write(named, rival);
    reconciler.conditions.schedule();
    // No Event for a conflict with a member: claims resolve it in milliseconds, and a hand-over overlaps on purpose.
    if (rival !== undefined) return;
    const known = cluster.client.services();
    const users = services.flatMap((key) => known.get(key as ServiceKey) ?? []);
    const isTaken = what.kind === 'held' && what.how === 'taken';
    if (!isTaken) return reconciler.events.reported(named, users);
    reconciler.events.reported(named, users, named.entry, context.election()?.ownership.lastMove(what.ip));
  };
  const { triggers } = reconciler;
  changes.onAny(['plan-input', 'config'], () => scheduler.soon());
  changes.on('cluster', (change) => triggers.clusterChanged(change));
  changes.on('api-recovered', () => triggers.serverRecovered());
  changes.on('layer2-vips', () => triggers.addressesChanged());
  changes.on('address-free', () => triggers.addressFoundFree());
  changes.onAny(['claims', 'members', 'routed-vips'], () => reconciler.conditions.schedule());
  changes.on('vip-report', report);
  changes.on('moves', (moves) => reconciler.events.moved(moves));
  // Reset connections to a departing `[[address]]`. Idle clients would otherwise take half a minute to reconnect.
  changes.on('vips-leaving', (ips) => resetConnections(ips.filter((ip) => reconciler.wasStatic(ip))));
  return {
    reconciler,
    planNow: () => scheduler.now(),
    /** Runs the first reconciliation. Changes before that trigger none. */
    start(): void {
      reconciler.start();
      scheduler.now();
    },
    /** Stops reconciling. The removal of VIPs is still logged. */
    quiesce: () => reconciler.close(),
    close: () => reportLog.close(),
  };
}
