import { ebpfProxyOf } from '../../iface/host/ebpf-proxy.ts';
import { KUBE_PROXY_METRICS, KubeProxyMetrics } from '../../kube/io/kube-proxy-metrics.ts';
import type { NodeName } from '../../kube/types.ts';
import { bootId } from '../../sys/boot-id.ts';
import { acceptsConnection } from '../../sys/sockets/accepts-connection.ts';
import { runInSlices } from '../../sys/time-slices.ts';
import { ForwardingWatch } from '../state/boot/forwarding-watch.ts';
import { findTargets } from '../state/boot/probe-targets.ts';
import { networksOfOthers } from '../state/cluster-hosts.ts';
import { HostAddressWatch } from '../state/hosts/host-address-watch.ts';
import { PrefixPool } from './allocation/prefix-pool.ts';
import { trackCiliumNodes } from './cilium-nodes.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import { HostDrain } from './gossip/host-drain.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';

export type HostsSubsystem = ReturnType<typeof buildHosts>;

/** Builds the subsystem that tracks all hosts' IPs and IPv6 prefixes, and whether this host is drained or still booting. */
export function buildHosts(
  context: Context,
  { cluster, network }: { readonly cluster: ClusterSubsystem; readonly network: NetworkSubsystem },
) {
  const { config, logger, now, changes, election, onChange } = context;
  const { client } = cluster;
  const ownNode = () => client.nodes().get(config.host.node as NodeName);
  const kubeProxy = new KubeProxyMetrics(KUBE_PROXY_METRICS);
  const forwarding = new ForwardingWatch({
    boot: bootId(),
    now,
    queryRules: (onlyPresence) => kubeProxy.rules(onlyPresence),
    node: ownNode,
    isNode: cluster.isNode,
    findTargets: async () => {
      if (!client.synced() || !client.endpointsSynced()) return undefined;
      const own = ownNode();
      if (own === undefined) return [];
      return runInSlices(
        findTargets({
          ownNode: own,
          nodes: client.nodes(),
          services: client.services(),
          slices: client.endpointSlices().values(),
          subnets: network.host().nics.flatMap(({ subnets }) => subnets),
          hasCilium: network.host().isCiliumNode === true,
        }),
      );
    },
    connect: acceptsConnection,
    hasOtherPassed: () =>
      Iterator.from(election()?.swim.alive() ?? []).some(({ meta }) => meta.facts.hasPassedBootTest),
    logger,
    onChange: context.onOwnMetaChange,
    onProxyChange: changes.emitter('kube-proxy'),
  });
  const ciliumNodes = trackCiliumNodes(
    context,
    () => ebpfProxyOf(network.observed().links.values(), forwarding.lacksProxy) === 'cilium',
  );
  const prefixPool = new PrefixPool({
    config,
    view: network.host,
    addresses: () => network.observed().addresses.values(),
    otherPrefixes: () => {
      const current = election();
      return current === undefined ? [] : networksOfOthers(current, config.host.name);
    },
    onChange,
  });
  changes.on('kernel', (change) => prefixPool.kernelChanged(change));
  const addresses = new HostAddressWatch({
    ...context,
    config: () => ({ ...context.currentConfig(), pools: prefixPool.currentPools }),
    nodes: cluster.nodes,
    isNodeListSettled: () => cluster.client.areNodesListedOrDenied(),
    host: network.host,
    isHeld: network.isHeld,
  });
  return {
    drain: new HostDrain(config.state.directory, logger),
    forwarding,
    ciliumNodes,
    prefixPool,
    addresses,
    controllers: [{ problems: () => forwarding.problems() }],
    start: () => forwarding.start(),
    /** Stops testing whether this host can forward traffic. Called at shutdown; the last result stays readable. */
    quiesce: () => forwarding.close(),
    close: () => addresses.close(),
  };
}
