import { ebpfProxyOf } from '../../iface/host/ebpf-proxy.ts';
import type { ChecksSubsystem } from './checks-subsystem.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import type { FeatureHost } from './feature.ts';
import type { HostsSubsystem } from './hosts-subsystem.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';

export type CoreSources = {
  readonly cluster: ClusterSubsystem;
  readonly network: NetworkSubsystem;
  readonly hostWatches: HostsSubsystem;
  readonly checks: ChecksSubsystem;
};

/** Builds the interface through which optional features use the daemon. */
export function buildFeatureHost(
  context: Context,
  { cluster, network, hostWatches, checks }: CoreSources,
): FeatureHost {
  const { config, currentConfig, logger, now, changes, election, peers, clusterSeed } = context;
  const { client } = cluster;
  return {
    config,
    currentConfig,
    logger,
    now,
    changes,
    election,
    peers,
    clusterSeed,
    sendReport: context.sendReport,
    socket: context.descriptors.socket,
    gossipMeta: changes.emitter('own-meta'),
    services: () => client.services(),
    endpointSlices: () => client.endpointSlices(),
    endpointsSynced: () => client.endpointsSynced(),
    knownEndpoints: () => cluster.endpointRecord.lastKnown,
    pods: (isNeeded) => client.pods(isNeeded),
    event: (note) => client.event(note),
    watches: () => client.status().reflectors,
    nodes: cluster.nodes,
    isNode: cluster.isNode,
    host: network.host,
    observed: network.observed,
    async routeTo(ip) {
      const route = await network.rtnetlink.lookUp({ to: ip });
      return route.ok ? route.value : undefined;
    },
    isHeld: network.isHeld,
    lifetimeMs: () => network.layer2Driver.lifetimeMs(),
    reachability: network.reachability,
    dispatch: (event) => network.coordinator.dispatch(event),
    nodeAddresses: () => hostWatches.addresses.nodeAddresses(),
    probeVerdict: hostWatches.forwarding.probeFacts,
    forwardedSinceBoot: () => hostWatches.forwarding.couldForward,
    ebpfProxy: () => ebpfProxyOf(network.observed().links.values(), hostWatches.forwarding.lacksProxy),
    lacksKubeProxy: () => hostWatches.forwarding.lacksProxy,
    ciliumAgent: hostWatches.forwarding,
    checkStates: () => checks.addressChecks.advertised(),
  };
}
