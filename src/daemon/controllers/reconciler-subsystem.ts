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
import { PlannedOverlaps } from './planned-overlaps.ts';
import { ReconcileScheduler } from './reconcile/scheduler.ts';
import { Reconciler, type ReconcilerDeps } from './reconciler.ts';
import { ReportLog } from './report-log.ts';
import type { RoutedSubsystem } from './routed-subsystem.ts';

export type ReconcilerSubsystem = ReturnType<typeof buildReconciler>;

type Sources = {
  readonly configuration: { readonly history: PoolHistory };
  readonly dhcp: Pick<SourceLookups, 'leaseOf'>;
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hostWatches: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly allocation: AllocationSubsystem;
  readonly checks: ChecksSubsystem;
  readonly features: Features;
};

/** Wires the reconciler to the other subsystems, and routes their change events to its triggers. */
export function buildReconciler(
  context: Context,
  sources: Sources,
  controllers: ReconcilerDeps['controllers'],
) {
  const { logger, now, changes } = context;
  const { cluster, network, hostWatches, routed, allocation, checks, features } = sources;
  const { history } = sources.configuration;
  const scheduler = new ReconcileScheduler(
    (isForEndpoints) => reconciler.reconcile(isForEndpoints),
    now,
    threadCpuMs,
  );
  const reconciler: Reconciler = new Reconciler({
    config: context.currentConfig,
    election: context.election,
    peers: context.peers,
    cluster: cluster.client,
    endpointsOf: cluster.endpointsOf,
    formerAddresses: cluster.formerAddresses,
    savedEndpoints: cluster.savedEndpoints,
    nodeWatch: cluster.nodeWatch,
    layer2Driver: network.layer2Driver,
    hostAddresses: hostWatches.addresses,
    prefixPool: hostWatches.prefixPool,
    ciliumNodes: hostWatches.ciliumNodes,
    freshTestOf: (family) => hostWatches.forwarding.freshTestOf(family),
    vipModes: routed.vipModes,
    routed: routed.routedVips,
    outages: routed.outages,
    delayedWithdrawals: routed.selectors.delayedWithdrawals,
    standby: routed.standby,
    routeClasses: routed.routeClasses,
    bgp: routed.bgp,
    protectedAddresses: allocation.protectedAddresses,
    suspendedRanges: allocation.suspendedRanges,
    externalIpam: allocation.externalIpam,
    reassignments: allocation.reassignments,
    hostPool: allocation.hostPool,
    addressChecks: checks.addressChecks,
    kubeProxyHealth: checks.kubeProxy,
    podMoves: checks.podMoves,
    features,
    poolHistory: history,
    sourceRecords: new SourceRecords({
      spanOf: (ip) => history.spanOf(ip),
      leaseOf: (service) => sources.dhcp.leaseOf(service),
      cacheKey: context.currentConfig,
    }),
    scheduler,
    controllers,
    logger,
    now,
  });
  const reportLog = new ReportLog(logger);
  const overlaps = new PlannedOverlaps();
  const report = (vipReport: NamedReport): void => {
    const { report: what, services } = vipReport;
    const conflictingMember =
      what.kind === 'rival-heard' ? network.coordinator.memberWith(what.mac) : undefined;
    overlaps.observe(vipReport, now());
    const isPlanned =
      conflictingMember !== undefined &&
      overlaps.isExpected(what.ip, conflictingMember, context.election(), now());
    if (!isPlanned) reportLog.write(vipReport, conflictingMember);
    reconciler.conditions.schedule(services as readonly ServiceKey[]);
    // Emit no Event for a conflict with another lbd host. The election resolves it in milliseconds, and hand-overs overlap on purpose.
    if (conflictingMember !== undefined) return;
    const knownServices = cluster.client.services();
    const servicesOfVip = services.flatMap((key) => knownServices.get(key as ServiceKey) ?? []);
    const isAcquired = what.kind === 'held' && what.how === 'taken';
    if (!isAcquired) return reconciler.events.emitVipReport(vipReport, servicesOfVip);
    reconciler.events.emitVipReport(
      vipReport,
      servicesOfVip,
      vipReport.entry,
      context.election()?.ownership.lastMove(what.ip),
    );
  };
  const { triggers } = reconciler;
  changes.onAny(['plan-input', 'config'], () => scheduler.soon());
  changes.on('cluster', (change) => triggers.clusterChanged(change));
  changes.on('api-recovered', () => triggers.serverRecovered());
  changes.on('vips-changed', () => triggers.vipsChanged());
  changes.on('address-free', () => triggers.addressFoundFree());
  changes.onAny(['claims', 'members', 'routed-vips'], () => reconciler.conditions.schedule());
  changes.on('vip-report', report);
  changes.on('moves', (moves) => reconciler.events.moved(moves));
  // Reset TCP connections to an `[[address]]` VIP that leaves this host. Idle clients would otherwise take 30 s to reconnect.
  changes.on('vips-leaving', (ips) => resetConnections(ips.filter((ip) => reconciler.wasStatic(ip))));
  return {
    reconciler,
    reconcileNow: () => scheduler.runNow(),
    /** Runs the first reconciliation. Until then, changes are ignored. */
    start(): void {
      reconciler.start();
      scheduler.runNow();
    },
    /** Stops reconciling at shutdown. The VIP log stays open until `close()`, so that the removal of VIPs is still logged. */
    quiesce: () => reconciler.close(),
    close: () => reportLog.close(),
  };
}
