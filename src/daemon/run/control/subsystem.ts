import { ebpfProxyOf } from '../../../iface/host/ebpf-proxy.ts';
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
import { type DocumentSources, HostDocuments } from '../host-documents.ts';
import type { DaemonLogger } from '../lifecycle/logger.ts';
import { MetricsController } from '../metrics/metrics-controller.ts';
import { ProblemLog } from '../problem-log.ts';
import { SharedStatus } from '../shared-status.ts';
import { StatusPage } from '../status-page/status-page.ts';
import { type ControlHost, controlApi } from './control-api.ts';
import { ControlServer } from './control-server.ts';
import { ReloadRequests } from './reload-requests.ts';

type ControlContext = Context & { readonly logger: DaemonLogger };

type Sources = {
  readonly configuration: Configuration;
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hosts: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly dhcp: NonNullable<DocumentSources['leases']>;
  readonly layer2: Layer2Controller;
  readonly allocation: AllocationSubsystem;
  readonly checks: ChecksSubsystem;
  readonly guards: GuardsSubsystem;
  readonly features: Features;
  readonly planner: ReconcilerSubsystem;
  readonly gossip: GossipSubsystem;
  readonly reload: () => void;
};

/** Builds the control socket, metrics and the status page. `parts` returns the controllers whose problems the status lists. */
export function buildControl(context: ControlContext, sources: Sources, parts: DocumentSources['parts']) {
  const { config, logger, changes } = context;
  const documents = buildDocuments(context, sources, parts);
  const check = (): void => void runInSlices(status.now());
  const problemLog = new ProblemLog({ check, logger, now: context.now });
  const status: SharedStatus = new SharedStatus(function* () {
    const document = yield* documents.status();
    problemLog.observe(document.problems);
    return document;
  });
  const reloads = new ReloadRequests({
    reload: sources.reload,
    origin: sources.configuration.origin,
    keys: () => (config.gossip?.keyFile === undefined ? undefined : sources.gossip.gossip()),
  });
  const api = controlApi(controlHost(context, sources, documents, status, reloads));
  const server = new ControlServer(config.control.socket, api, logger);
  const { listen, statusPage } = config.metrics;
  const names = [config.host.name, config.host.node];
  const metrics =
    listen &&
    new MetricsController({
      listen,
      logger,
      sources: () => runInSlices(documents.metricSources()),
      problems: async () => (await status.recent()).document.problems,
      readiness: () => documents.readiness(),
      paths:
        statusPage && new StatusPage({ status: () => status.recent(), events: logger.memory, names }).paths,
    });
  changes.on('vip-report', ({ report }) => metrics?.count(report.kind));
  return {
    documents,
    parts: metrics ? [metrics] : [],
    async start(): Promise<void> {
      await server.listen();
      metrics?.start();
      logger.onWarning(() => problemLog.onWarning());
      // Warnings logged during startup came before the listener, so look for problems once now.
      problemLog.onWarning();
    },
    /** Stops accepting reloads and logging the end of problems. Call it when shutdown begins. */
    quiesce(): void {
      problemLog.close();
      reloads.close();
    },
    close: () => server.close(),
  };
}

function buildDocuments(context: Context, sources: Sources, parts: DocumentSources['parts']): HostDocuments {
  const { configuration, cluster, network, hosts, routed, allocation, checks, guards } = sources;
  return new HostDocuments({
    config: context.currentConfig,
    origin: configuration.origin,
    cluster: cluster.client,
    endpointsOf: cluster.endpointsOf,
    former: cluster.formerAddresses,
    nodeWatch: cluster.nodeWatch,
    local: network.layer2,
    rtnetlink: network.rtnetlink,
    wire: network.wire,
    drain: hosts.drain,
    hostAddresses: hosts.addresses,
    prefixPool: hosts.prefixPool,
    vipModes: routed.vipModes,
    virtual: routed.routedVips,
    sourceRouting: routed.sourceRouting,
    bgp: routed.bgp,
    availabilityOf: routed.availabilityOf,
    leases: sources.dhcp,
    layer2: sources.layer2,
    externalIpam: allocation.externalIpam,
    hostPool: allocation.hostPool,
    protectedWatch: allocation.protectedAddresses,
    checks: checks.addressChecks,
    health: checks.kubeProxy,
    nics: guards.nics,
    sysctls: guards.sysctls,
    features: sources.features,
    proxy: () => ebpfProxyOf(network.observed().links.values(), hosts.forwarding.lacksProxy),
    bootWait: () => {
      const { waitsFor } = hosts.forwarding;
      return waitsFor === undefined ? {} : { waitsFor };
    },
    dampersOf: (ip, now) => [
      ...(sources.gossip.gossip()?.election.ownership.damperStatuses(ip, now) ?? []),
      ...[routed.selectors.delayedWithdrawals, checks.addressChecks, checks.kubeProxy].flatMap(
        (source) => source?.damperStatus(ip, now) ?? [],
      ),
    ],
    reconciler: sources.planner.reconciler,
    gossip: sources.gossip.gossip,
    parts,
  });
}

function controlHost(
  { config, logger }: ControlContext,
  { configuration, network, hosts, allocation, features, planner, gossip }: Sources,
  documents: HostDocuments,
  status: SharedStatus,
  reloads: ReloadRequests,
): ControlHost {
  return {
    status: () => status.now(),
    config: () => configuration.origin.listing(),
    explain: (subject, client) => documents.explain(subject, client),
    gossip: gossip.gossip,
    drain: async (command) => {
      hosts.drain.set(command === 'drain');
      gossip.gossip()?.drainChanged();
      // Reconcile now, because the response lists the VIPs that stay on this host.
      planner.reconcileNow();
      await hosts.drain.save();
    },
    drainStatus: () => documents.drainStatus(),
    connections: features.countConnections,
    pools: (name) => documents.pools(name),
    reassign: (query) => allocation.reassignments.handleRequest(query),
    reload: () => reloads.handle(),
    bgp: () => documents.bgp(),
    forget: (subject) => gossip.removal.forget(subject),
    probeAddress: (ip) => network.probeRequests.probe(ip),
    events: (after, subject) =>
      logger.memory.document(config.host.name, after, searchTermsOf(subject, planner.reconciler.vipPlan)),
    logger,
  };
}
