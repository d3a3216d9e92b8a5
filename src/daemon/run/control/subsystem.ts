import { ebpfProxyOf } from '../../../iface/host/ebpf-proxy.ts';
import { BOTH_FAMILIES } from '../../../lib/ip.ts';
import { threadCpuMs } from '../../../sys/clock.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import type { AllocationSubsystem } from '../../controllers/allocation/subsystem.ts';
import type { ChecksSubsystem } from '../../controllers/checks-subsystem.ts';
import type { ClusterSubsystem } from '../../controllers/cluster-subsystem.ts';
import type { Context } from '../../controllers/context.ts';
import type { Features } from '../../controllers/feature.ts';
import type { GossipSubsystem } from '../../controllers/gossip/subsystem.ts';
import type { HostsSubsystem } from '../../controllers/hosts-subsystem.ts';
import type { Layer2Controller } from '../../controllers/layer2-controller.ts';
import type { GuardsSubsystem } from '../../controllers/network/guards.ts';
import type { NetworkSubsystem } from '../../controllers/network/subsystem.ts';
import type { ReconcilerSubsystem } from '../../controllers/reconciler-subsystem.ts';
import type { RoutedSubsystem } from '../../controllers/routed-subsystem.ts';
import { searchTermsOf } from '../../plan/vip-plan.ts';
import type { Configuration } from '../configuration.ts';
import { StatusReporter, type StatusSources } from '../host-documents.ts';
import type { DaemonLogger } from '../lifecycle/logger.ts';
import { MetricsController } from '../metrics/metrics-controller.ts';
import { unhealthyReasons } from '../metrics/readiness.ts';
import { ProblemWatch } from '../problem-watch.ts';
import { StatusCache } from '../shared-status.ts';
import { StatusPage } from '../status-page/status-page.ts';
import { ClusterCommands } from './cluster-commands.ts';
import { type ControlHandlers, controlApi, gossipOf } from './control-api.ts';
import { ControlServer } from './control-server.ts';
import { rebalanceHost } from './host-rebalance.ts';
import { ReloadRequests } from './reload-requests.ts';

/** The changes that can begin or end a problem without a log line, a new plan or a change of the kernel. */
const PROBLEM_TOPICS = [
  'members',
  'claims',
  'own-meta',
  'host-answers',
  'routed-vips',
  'api-recovered',
] as const;

type ControlContext = Context & { readonly logger: DaemonLogger };

type Subsystems = {
  readonly configuration: Configuration;
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hostWatches: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly dhcp: NonNullable<StatusSources['dhcpLeases']>;
  readonly layer2: Layer2Controller;
  readonly allocation: AllocationSubsystem;
  readonly checks: ChecksSubsystem;
  readonly guards: GuardsSubsystem;
  readonly features: Features;
  readonly reconcilerSubsystem: ReconcilerSubsystem;
  readonly gossip: GossipSubsystem;
  readonly reload: () => void;
};

/** Builds the control socket, metrics and the status page. `controllers` returns the controllers whose problems the status lists. */
export function buildControl(
  context: ControlContext,
  sources: Subsystems,
  controllers: StatusSources['controllers'],
) {
  const { config, logger, changes } = context;
  const statusReporter = buildStatusReporter(context, sources, controllers);
  const problemWatch = new ProblemWatch({
    hostProblems: () => statusReporter.hostProblems(),
    status: () => statusReporter.status(),
    logger,
    now: context.now,
    cpuMs: threadCpuMs,
  });
  changes.onAny(PROBLEM_TOPICS, () => problemWatch.noteChange());
  const status = new StatusCache(() => problemWatch.status());
  const reloads = new ReloadRequests({
    reload: () => {
      sources.reload();
      // Only the operator's command ends reservations. Other reloads, as for the ConfigMap, also happen while a host boots.
      sources.routed.bgp.releaseReservations();
    },
    origin: sources.configuration.origin,
    keys: () => (config.gossip?.keyFile === undefined ? undefined : sources.gossip.gossip()),
  });
  const commands = buildCommands(context, sources);
  changes.on('host-report', (frame) => void commands.receive(frame));
  const api = controlApi(controlHandlersOf(context, sources, statusReporter, status, reloads, commands));
  const server = new ControlServer(config.control.socket, api, logger);
  const { listen, statusPage } = config.metrics;
  const names = [config.host.name, config.host.node];
  const metrics =
    listen &&
    new MetricsController({
      listen,
      logger,
      sources: () => runInSlices(statusReporter.metricSources()),
      problems: async () => (await status.recent()).document.problems,
      readiness: () => statusReporter.readiness(),
      paths:
        statusPage && new StatusPage({ status: () => status.recent(), events: logger.memory, names }).paths,
    });
  changes.on('vip-report', ({ report }) => metrics?.count(report.kind));
  return {
    statusReporter,
    problemWatch,
    controllers: metrics ? [problemWatch, metrics] : [problemWatch],
    async start(): Promise<void> {
      await server.listen();
      metrics?.start();
      logger.setProblemWatch(problemWatch);
      problemWatch.start();
    },
    /** Stops accepting reloads, and stops logging problems. Call it when shutdown begins. */
    quiesce(): void {
      problemWatch.quiesce();
      reloads.close();
    },
    close: () => server.close(),
  };
}

function buildStatusReporter(
  context: Context,
  sources: Subsystems,
  controllers: StatusSources['controllers'],
): StatusReporter {
  const { configuration, cluster, network, hostWatches, routed, allocation, checks, guards } = sources;
  return new StatusReporter({
    config: context.currentConfig,
    origin: configuration.origin,
    cluster: cluster.client,
    endpointsOf: cluster.endpointsOf,
    formerVips: cluster.formerAddresses,
    nodeWatch: cluster.nodeWatch,
    layer2Driver: network.layer2Driver,
    rtnetlink: network.rtnetlink,
    wire: network.wire,
    drain: hostWatches.drain,
    hostAddresses: hostWatches.addresses,
    prefixPool: hostWatches.prefixPool,
    vipModes: routed.vipModes,
    routedVips: routed.routedVips,
    sourceRouting: routed.sourceRouting,
    bgp: routed.bgp,
    availabilityOf: routed.availabilityOf,
    dhcpLeases: sources.dhcp,
    layer2: sources.layer2,
    externalIpam: allocation.externalIpam,
    hostPool: allocation.hostPool,
    protectedWatch: allocation.protectedAddresses,
    addressChecks: checks.addressChecks,
    kubeProxyHealth: checks.kubeProxy,
    nicWatch: guards.nics,
    sysctls: guards.sysctls,
    features: sources.features,
    ebpfProxy: () => ebpfProxyOf(network.observed().links.values(), hostWatches.forwarding.lacksProxy),
    forwarding: () => hostWatches.forwarding.status(),
    headlineProblems: () => [
      ...hostWatches.forwarding.problems(),
      ...(sources.gossip.gossip()?.memberFaultProblems() ?? []),
      ...sources.features.problems(() => undefined),
    ],
    bootWait: () => {
      const { waitsFor } = hostWatches.forwarding;
      return waitsFor === undefined ? {} : { waitsFor };
    },
    dampersOf: (ip, now) => [
      ...(sources.gossip.gossip()?.election.ownership.damperStatuses(ip, now) ?? []),
      ...[routed.selectors.delayedWithdrawals, checks.addressChecks, checks.kubeProxy].flatMap(
        (source) => source?.damperStatus(ip, now) ?? [],
      ),
    ],
    reconciler: sources.reconcilerSubsystem.reconciler,
    gossip: sources.gossip.gossip,
    controllers,
  });
}

function buildCommands(
  { config, logger, now, peers, sendReport }: Context,
  { cluster, hostWatches, routed, allocation, reconcilerSubsystem, gossip }: Subsystems,
): ClusterCommands {
  return new ClusterCommands({
    peers,
    sendReport,
    logger,
    isAuthenticated: config.gossip?.keyFile !== undefined,
    otherAllocator: () => {
      const { holder } = cluster.client.status().allocator;
      return holder === config.host.name ? undefined : holder;
    },
    reassign: (query) => allocation.reassignments.handleRequest(query),
    rebalance: async (isRelayed) => {
      const controller = gossipOf(gossip);
      if (!isRelayed) logger.info({ command: 'rebalance' }, 'control.command');
      return await rebalanceHost({
        ownership: controller.election.ownership,
        plan: () => reconcilerSubsystem.reconciler.vipPlan,
        now,
        start: () => {
          controller.rebalance(isRelayed);
          // Repeat the forwarding test, in case the host was repaired.
          hostWatches.forwarding.testSoon(BOTH_FAMILIES);
          routed.selectors.delayedWithdrawals.skipFailbackDelays(now());
          reconcilerSubsystem.reconcileNow();
        },
      });
    },
  });
}

function controlHandlersOf(
  { config, logger }: ControlContext,
  { configuration, network, hostWatches, features, reconcilerSubsystem, gossip }: Subsystems,
  statusReporter: StatusReporter,
  status: StatusCache,
  reloads: ReloadRequests,
  commands: ClusterCommands,
): ControlHandlers {
  return {
    status: () => status.now(),
    config: () => configuration.origin.listing(),
    readiness: () => ({
      reasons: unhealthyReasons(statusReporter.readiness()),
      configErrors: configuration.origin.warnings
        .filter(({ severity }) => severity === 'error')
        .map(({ text }) => text),
    }),
    explain: (subject, client) => statusReporter.explain(subject, client),
    gossip: gossip.gossip,
    drain: async (command) => {
      if (command === 'drain') await features.beforeDrain();
      hostWatches.drain.set(command === 'drain');
      gossip.gossip()?.drainChanged();
      // Reconcile now, because the response lists the VIPs that stay on this host.
      reconcilerSubsystem.reconcileNow();
      await hostWatches.drain.save();
    },
    rebalance: () => commands.rebalance(),
    drainStatus: () => statusReporter.drainStatus(),
    countConnections: features.countConnections,
    pools: (name) => statusReporter.pools(name),
    reassign: (query) => commands.reassign(query),
    reload: () => reloads.handle(),
    bgp: () => statusReporter.bgp(),
    forget: (subject) => gossip.removal.forget(subject),
    probeAddress: (ip) => network.probeRequests.probe(ip),
    probeVip: features.probeVip,
    events: (after, subject) =>
      logger.memory.document(
        config.host.name,
        after,
        searchTermsOf(subject, reconcilerSubsystem.reconciler.vipPlan),
      ),
    logger,
  };
}
