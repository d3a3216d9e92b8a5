import type { Config, GossipConfig } from '../../../config/types.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { usersOf } from '../../plan/vip-plan.ts';
import type { AllocationSubsystem } from '../allocation/subsystem.ts';
import type { ChecksSubsystem } from '../checks-subsystem.ts';
import type { ClusterSubsystem } from '../cluster-subsystem.ts';
import type { Context } from '../context.ts';
import type { Features } from '../feature.ts';
import type { HostsSubsystem } from '../hosts-subsystem.ts';
import type { NetworkSubsystem } from '../network/subsystem.ts';
import type { Controller } from '../part.ts';
import type { PlannerSubsystem } from '../planner-subsystem.ts';
import type { RoutedSubsystem } from '../routed-subsystem.ts';
import { describeDrift, sharedConfig } from './config-digest.ts';
import { GossipController } from './gossip-controller.ts';
import { HostRemoval } from './host-removal.ts';

export type GossipSubsystem = {
  /** Undefined before `start()`, and on a host without `[gossip]`. Such a host takes every layer 2 VIP that it can. */
  readonly service: () => GossipController | undefined;
  /** Must receive each `VipPlan` before the election does. */
  readonly part: Controller;
  readonly start: () => Promise<void>;
  readonly removal: HostRemoval;
  /** Stops polling. */
  readonly quiesce: () => void;
};

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hosts: HostsSubsystem;
  readonly routed: RoutedSubsystem;
  readonly allocation: AllocationSubsystem;
  readonly checks: ChecksSubsystem;
  readonly features: Features;
  readonly planner: PlannerSubsystem;
  readonly configuration: { readonly revision: string | undefined };
};

/** Builds gossip. The host joins at `start()`, because its first message carries its NICs and the state of all other subsystems. */
export function buildGossip(context: Context, sources: Sources): GossipSubsystem {
  let service: GossipController | undefined;
  const { cluster, network, hosts, allocation } = sources;
  const removal = new HostRemoval({
    host: context.config.host,
    members: () => service?.election.swim.members(),
    removeMember: (name) => network.failover.dispatch({ kind: 'remove-member', name }),
    addresses: hosts.addresses,
    needOf: (ip) => allocation.needs.list().of(ip)?.why,
    isDeleted: (node) => cluster.nodeWatch.isDeleted(node),
    now: context.now,
    logger: context.logger,
    onChange: context.onOwnChange,
  });
  let stopPolling = (): void => undefined;
  return {
    removal,
    quiesce: () => stopPolling(),
    service: () => service,
    part: { plan: (plan) => service?.plan(plan) },
    async start() {
      stopPolling = pollEvery(1, () => removal.update());
      if (context.config.gossip === undefined) return;
      service = join(context, context.config.gossip, sources, removal);
      await service.start();
    },
  };
}

function join(
  context: Context,
  table: GossipConfig,
  sources: Sources,
  removal: HostRemoval,
): GossipController {
  const { currentConfig, logger, changes, onChange } = context;
  const { cluster, network, hosts, routed, allocation, checks, features, planner, configuration } = sources;
  const sharedOf = (config: Config) => sharedConfig(config, configuration.revision);
  const service = new GossipController({
    daemon: currentConfig(),
    config: table,
    shared: sharedOf(currentConfig()),
    drift: (theirs) => describeDrift(currentConfig(), theirs),
    failover: network.failover,
    drain: hosts.drain,
    isBooting: () => hosts.forwarding.isBooting,
    nodes: () => cluster.client.nodes().values(),
    needed: () => allocation.needs.toGossip(hosts.prefixPool.known),
    tags: () => ({
      states: checks.statics.advertised(),
      ...features.meta(),
      outage: routed.outages.outage,
      serving: routed.standby.tags,
      forget: removal.tags,
      isStopping: hosts.drain.isForStop,
      hasCiliumProxy: hosts.ciliumNodes().has(currentConfig().host.node),
    }),
    removed: () => removal.removed,
    isNeeded: features.isNeeded,
    lacksRules: features.lacksRules,
    servicesOf: (ips) => usersOf(ips, planner.reconciler.vipPlan),
    logger,
    onChange,
    changes,
  });
  changes.on('own-meta', () => service.announce());
  changes.on('kernel', () => service.hostChanged());
  changes.on('config', (config) => service.reconfigure(sharedOf(config), config.pools));
  changes.on('vip-report', ({ report, entry }) => {
    if (report.kind === 'held' && report.how === 'taken' && entry !== undefined)
      service.statistics.countAcquisition(entry.kind);
  });
  return service;
}
