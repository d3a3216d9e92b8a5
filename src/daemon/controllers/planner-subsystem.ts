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
import { PlanSchedule } from './plan-schedule.ts';
import { Reconciler, type ReconcilerOptions } from './reconciler.ts';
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

/** Makes a plan whenever its inputs change, gives it to `parts`, and reports the outcome in the log, conditions and Events. */
export function buildPlanner(context: Context, sources: Sources, parts: ReconcilerOptions['parts']) {
  const { logger, now, changes } = context;
  const { cluster, network, hosts, routed, allocation, checks, features } = sources;
  const { history } = sources.configuration;
  const schedule: PlanSchedule = new PlanSchedule((only) => reconciler.plan(only), now, threadCpuMs);
  const reconciler = new Reconciler({
    config: context.currentConfig,
    election: context.election,
    cluster: cluster.client,
    endpointsOf: cluster.endpointsOf,
    former: cluster.former,
    nodeWatch: cluster.nodeWatch,
    local: network.local,
    hostAddresses: hosts.addresses,
    prefixPool: hosts.prefixPool,
    ciliumNodes: hosts.ciliumNodes,
    places: routed.places,
    virtual: routed.virtual,
    outages: routed.outages,
    departures: routed.selectors.departures,
    standby: routed.standby,
    routeClasses: routed.routeClasses,
    bgp: routed.bgp,
    needs: allocation.needs,
    registers: allocation.registers,
    reassignments: allocation.reassignments,
    hostPool: allocation.hostPool,
    checks: checks.statics,
    health: checks.kubeProxy,
    podMoves: checks.podMoves,
    features,
    history,
    sources: new SourceRecords({
      spanOf: (ip) => history.spanOf(ip),
      leaseOf: (service) => sources.dhcp.leaseOf(service),
      version: context.currentConfig,
    }),
    schedule,
    // BGP needs the counts of endpoints. After thousands of EndpointSlices changed, they take a turn of their own.
    parts: () => [{ plan: () => void cluster.endpointsOf() }, ...parts()],
    logger,
    now,
  });
  const reportLog = new ReportLog(logger);
  const report = (named: NamedReport): void => {
    const { report: what, services } = named;
    const rival = what.kind === 'rival-heard' ? network.failover.memberWith(what.mac) : undefined;
    reportLog.write(named, rival);
    reconciler.conditions.schedule();
    // No Event for a conflict with a member: claims settle it in milliseconds, and a hand-over overlaps on purpose.
    if (rival !== undefined) return;
    const known = cluster.client.services();
    const users = services.flatMap((key) => known.get(key as ServiceKey) ?? []);
    const isTaken = what.kind === 'held' && what.how === 'taken';
    if (!isTaken) return reconciler.events.reported(named, users);
    reconciler.events.reported(named, users, named.entry, context.election()?.ownership.lastMove(what.ip));
  };
  changes.onAny(['plan-input', 'config'], () => schedule.soon());
  changes.on('cluster', (change) => reconciler.clusterChanged(change));
  changes.on('api-recovered', () => reconciler.serverRecovered());
  changes.on('layer2-vips', () => reconciler.addressesChanged());
  changes.on('address-free', () => reconciler.silenceFound());
  changes.onAny(['claims', 'members', 'routed-vips'], () => reconciler.conditions.schedule());
  changes.on('vip-report', report);
  changes.on('moves', (moves) => reconciler.events.moved(moves));
  // Idle clients of an [[address]] would wait for half a minute before they connect to the new owner.
  changes.on('vips-leaving', (ips) => resetConnections(ips.filter((ip) => reconciler.wasStatic(ip))));
  return {
    reconciler,
    planNow: () => schedule.now(),
    /** Makes the first plan. Until then, changes lead to none. */
    start(): void {
      reconciler.start();
      schedule.now();
    },
    /** No more plans. VIPs are still logged while they are removed. */
    quiesce: () => reconciler.close(),
    close: () => reportLog.close(),
  };
}
