import type { Config, GossipConfig } from '../../../config/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { checkFacts } from '../../../placement/facts/health.ts';
import { nodeFaultSubjects } from '../../../placement/facts/node-faults.ts';
import { pollEvery, pollWhilePending, RECHECK_EVERY_S } from '../../../sys/poll-every.ts';
import { servicesUsing } from '../../plan/vip-plan.ts';
import type { AllocationSubsystem } from '../allocation/subsystem.ts';
import type { ChecksSubsystem } from '../checks-subsystem.ts';
import type { ClusterSubsystem } from '../cluster-subsystem.ts';
import type { Context } from '../context.ts';
import type { Controller } from '../controller.ts';
import type { Features } from '../feature.ts';
import type { HostsSubsystem } from '../hosts-subsystem.ts';
import type { Layer2Controller } from '../layer2-controller.ts';
import type { NetworkSubsystem } from '../network/subsystem.ts';
import type { ReconcilerSubsystem } from '../reconciler-subsystem.ts';
import type { RoutedSubsystem } from '../routed-subsystem.ts';
import { describeDrift, sharedConfig } from './config-digest.ts';
import { GossipController } from './gossip-controller.ts';
import { HostRemoval } from './host-removal.ts';

export type GossipSubsystem = {
  /** The running gossip controller. Undefined before `start()`, and on a host without `[gossip]`. */
  readonly gossip: () => GossipController | undefined;
  /** Passes each `VipPlan` to `GossipController`. Must run before `Layer2Controller`, which passes the plan to the election. */
  readonly controller: Controller;
  readonly start: () => Promise<void>;
  readonly removal: HostRemoval;
  /** Stops the periodic checks of this host's metadata, and for hosts to remove from the members. Called at shutdown. */
  readonly quiesce: () => void;
};

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hostWatches: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly layer2: Pick<Layer2Controller, 'restoreMembers'>;
  readonly allocation: AllocationSubsystem;
  readonly checks: ChecksSubsystem;
  readonly features: Features;
  readonly reconcilerSubsystem: ReconcilerSubsystem;
  readonly configuration: { readonly revision: string | undefined };
  readonly isReadyForSwitch: () => boolean;
};

/** Builds the gossip subsystem. The host joins only at `start()`, as its first message needs the state of all other subsystems. */
export function buildGossip(context: Context, sources: Sources): GossipSubsystem {
  let gossip: GossipController | undefined;
  const { cluster, network, hostWatches, allocation } = sources;
  const removal = new HostRemoval({
    host: context.config.host,
    peers: context.peers,
    removeMember: (name) => network.coordinator.dispatch({ kind: 'remove-member', name }),
    addresses: hostWatches.addresses,
    whyProtected: (ip) => allocation.protectedAddresses.list().of(ip)?.why,
    isDeleted: (node) => cluster.nodeWatch.isDeleted(node),
    now: context.now,
    logger: context.logger,
    onChange: context.onOwnMetaChange,
  });
  let nodeFaults: readonly string[] = [];
  let stopPolling = (): void => undefined;
  return {
    removal,
    quiesce: () => stopPolling(),
    gossip: () => gossip,
    controller: {
      apply(plan) {
        gossip?.apply(plan);
        const previous = nodeFaults;
        const isCurrent = plan.isAllocator && cluster.client.nodesSteadySince() !== undefined;
        nodeFaults = isCurrent
          ? nodeFaultSubjects(cluster.nodeWatch.reasons, plan.hosts.snapshot.others)
          : [];
        if (!isSameList(previous, nodeFaults)) gossip?.announce();
      },
    },
    async start() {
      const poll = pollWhilePending(1, () => {
        removal.update();
        return removal.isPending;
      });
      context.changes.onAny(['members', 'own-meta'], poll.wake);
      const stopRechecks = pollEvery(RECHECK_EVERY_S, () => gossip?.recheck());
      stopPolling = () => {
        poll.stop();
        stopRechecks();
      };
      if (context.config.gossip === undefined) return;
      gossip = join(context, context.config.gossip, sources, removal, () => nodeFaults);
      await gossip.start();
    },
  };
}

function join(
  context: Context,
  gossipConfig: GossipConfig,
  sources: Sources,
  removal: HostRemoval,
  nodeFaults: () => readonly string[],
): GossipController {
  const { currentConfig, logger, changes, onChange } = context;
  const {
    cluster,
    network,
    hostWatches,
    routed,
    allocation,
    checks,
    features,
    reconcilerSubsystem,
    configuration,
  } = sources;
  const sharedOf = (config: Config) => sharedConfig(config, configuration.revision);
  const gossip = new GossipController({
    daemonConfig: currentConfig(),
    config: gossipConfig,
    shared: sharedOf(currentConfig()),
    drift: (theirs) => describeDrift(currentConfig(), theirs),
    coordinator: network.coordinator,
    drain: hostWatches.drain,
    // Gossip the end of a boot only with the routes that follow from it, or a drained host would withdraw its own too early.
    isBooting: () => hostWatches.forwarding.isBooting || routed.standby.isBooting,
    nodes: () => cluster.client.nodes().values(),
    allocator: () => cluster.client.status().allocator.holder,
    protectedIps: () => allocation.protectedAddresses.toGossip(hostWatches.prefixPool.currentPools),
    facts: () => ({
      ...checkFacts(checks.addressChecks.advertised()),
      // Used only for joining the election. Each plan then brings the current list.
      unreadyVips: checks.kubeProxy?.saved.inherited,
      ...cluster.savedEndpoints.facts,
      ...features.facts(),
      outage: routed.outages.outage,
      awaitsBgpSession: routed.bgp.awaitsSession,
      isReadyForSwitch: sources.isReadyForSwitch(),
      ...routed.standby.facts,
      ...routed.rollout.facts,
      nodeFaults: nodeFaults(),
      forgetRequests: removal.requests,
      isStopping: hostWatches.drain.isForStop,
      isExiting: hostWatches.drain.isExiting,
      isShuttingDown: hostWatches.drain.isShuttingDown,
      ...hostWatches.forwarding.facts,
      missesTenantPods: hostWatches.forwarding.problems().some(({ code }) => code === 'pods-unreachable'),
      hasCiliumProxy: hostWatches.ciliumNodes().has(currentConfig().host.node),
    }),
    removedMembers: () => removal.removed,
    needsDeadMember: features.needsDeadMember,
    lacksRules: features.lacksRules,
    proofOf: features.proofOf,
    freshTestOf: (family) => hostWatches.forwarding.freshTestOf(family),
    servicesOf: (ips) => servicesUsing(ips, reconcilerSubsystem.reconciler.vipPlan),
    onRestored: (members) => sources.layer2.restoreMembers(members),
    logger,
    onChange,
    changes,
  });
  changes.on('own-meta', () => gossip.announce());
  changes.onAny(['kernel', 'vip-networks'], () => gossip.hostChanged());
  changes.on('config', (config) => gossip.reconfigure(sharedOf(config), config.pools));
  changes.on('vip-report', ({ report, entry }) => {
    if (report.kind === 'held' && report.how === 'taken' && entry !== undefined)
      gossip.statistics.countAcquisition(entry.kind);
  });
  return gossip;
}
