import type { Peers } from '../../election/peers.ts';
import { ebpfProxyOf } from '../../iface/host/ebpf-proxy.ts';
import { ipvsProxyOf, KUBE_ROUTER_LINK } from '../../iface/host/proxy-links.ts';
import { KUBE_PROXY_METRICS, KubeProxyMetrics } from '../../kube/io/kube-proxy-metrics.ts';
import type { NodeName } from '../../kube/types.ts';
import { parseIp } from '../../lib/ip.ts';
import { valuesOf } from '../../lib/reuse/listed-map.ts';
import { KubeProxyRules } from '../../nft/io/kube-proxy-rules.ts';
import { bootId } from '../../sys/boot-id.ts';
import { isNewFlowRefused, readConntrackUsage } from '../../sys/conntrack-table.ts';
import { probeTcpPath } from '../../sys/sockets/path-probe.ts';
import { isIpForwardingOn } from '../../sys/sysctl.ts';
import { runInSlices } from '../../sys/time-slices.ts';
import { ForwardingWatch } from '../evidence/forwarding-test/forwarding-watch.ts';
import { findTargets, TargetCache } from '../evidence/forwarding-test/probe-targets.ts';
import type { Members } from '../evidence/forwarding-test/witness.ts';
import type { ClusterSubsystem } from './cluster-subsystem.ts';
import type { Context } from './context.ts';
import { forwardingSysctls } from './network/ip-forwarding.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';

/** Connects a `ForwardingWatch` to the kernel, kube-proxy, the API server and gossip. */
export function makeForwardingWatch(context: Context, cluster: ClusterSubsystem, network: NetworkSubsystem) {
  const { config, logger, now, changes, peers } = context;
  const { client, nodeWatch } = cluster;
  const ownNode = () => client.nodes().get(config.host.node as NodeName);
  const links = () => network.observed().links.values();
  const [kubeProxy, rules] = [new KubeProxyMetrics(KUBE_PROXY_METRICS), new KubeProxyRules()];
  const targetCache = new TargetCache();
  const forwarding = new ForwardingWatch({
    name: config.host.name,
    isEnabled: config.kubernetes.verifyForwarding,
    boot: bootId(),
    now,
    queryRules: (onlyPresence) => kubeProxy.rules(onlyPresence),
    queryHealth: () => kubeProxy.health(),
    lastProxySync: (family) => kubeProxy.lastSync(family),
    hasOtherProxy: () =>
      ebpfProxyOf(links(), true) !== undefined || links().some(({ name }) => name === KUBE_ROUTER_LINK),
    hasOnlyCilium: () => ebpfProxyOf(links(), true) === 'cilium',
    proxyMode: () => kubeProxy.lastMode,
    seesProxyRules: async (family, isKubeProxyAbsent) =>
      (ebpfProxyOf(links(), isKubeProxyAbsent) ?? ipvsProxyOf(links())) !== undefined || rules.exist(family),
    routeTo: async (to) => {
      const route = await network.rtnetlink.lookUp({ to });
      return route.ok && route.value.destination.length > 0
        ? { gateway: route.value.gateway, ifIndex: route.value.ifIndex }
        : undefined;
    },
    node: ownNode,
    isNode: cluster.isNode,
    lacksNode: () => {
      // Without gossip, nothing shows that a node could take the VIPs.
      if (config.gossip === undefined) return false;
      if (!client.nodesSynced()) return undefined;
      return !cluster.isNode() && (!nodeWatch.hadNode || nodeWatch.isDeleted(config.host.node));
    },
    isApiServerLost: () => client.hasRequestFailed,
    members: () => membersOf(peers()),
    findTargets: (isRequested) =>
      runInSlices(
        findTargets(
          {
            ownNode: ownNode(),
            nodes: client.nodes(),
            services: client.services(),
            slices:
              client.synced() && client.endpointsSynced() ? valuesOf(client.endpointSlices()) : undefined,
            subnets: network.host().nics.flatMap(({ subnets }) => subnets),
            hasCilium: network.host().isCiliumNode === true,
            isRequested,
          },
          targetCache,
        ),
      ),
    connect: probeTcpPath,
    readConntrackUsage,
    isNewFlowRefused,
    forwardingSysctls: (family, podRoute) =>
      forwardingSysctls(family, {
        host: network.host(),
        vips: () =>
          client
            .services()
            .values()
            .flatMap(({ ingress }) => ingress.flatMap(({ ip = '' }) => parseIp(ip) ?? [])),
        routers: context.currentConfig().bgp?.peers.flatMap(({ address }) => address ?? []) ?? [],
        podLink: podRoute?.ifIndex && network.observed().links.get(podRoute.ifIndex)?.name,
        isOn: isIpForwardingOn,
      }),
    canKeep: (ip) => network.isHeld(ip) || context.hasHostRoute(ip),
    logger,
    onChange: context.onOwnMetaChange,
    onProxyChange: changes.emitter('kube-proxy'),
  });
  changes.on('cluster', () => forwarding.clusterChanged());
  return { forwarding, close: () => rules.close() };
}

function membersOf({ areKnown, all, running }: Peers): Members | undefined {
  if (!areKnown) return undefined;
  const goneNodes = new Map<string, 'silent' | 'stopped'>();
  for (const { node, liveness } of all)
    if (liveness !== 'runs') goneNodes.set(node, liveness === 'silent' ? liveness : 'stopped');
  return { peers: running.filter(({ isSelf }) => !isSelf), goneNodes };
}
