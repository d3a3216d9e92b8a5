import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { KUBE_PROXY_METRICS, KubeProxyMetrics } from '../../kube/io/kube-proxy-metrics.ts';
import { runtimeFile } from '../../sys/files/runtime-file.ts';
import { probeTcpPath } from '../../sys/sockets/path-probe.ts';
import type { Gate } from '../common/gate.ts';
import { wakeClients } from '../common/io/wake-clients.ts';
import type { Observer } from '../common/observer.ts';
import { DeadNodes } from './io/dead-nodes.ts';
import { type ResetDelay, wakingAfterDelay } from './io/idle-clients.ts';
import { RedirectDriver } from './io/redirect-driver.ts';
import { ViewFile } from './io/view-file.ts';
import { deadNodeMetrics } from './status.ts';

/** `[dead_nodes]`: steers connections to a VIP away from pods that Kubernetes calls ready, but that are silent or on a dead node. */
export function deadNodesFeature(
  core: FeatureHost,
  gate: Gate,
  observer: Observer,
  resetDelayMs: ResetDelay,
): Feature {
  const { changes, peers } = core;
  const kubeProxy = new KubeProxyMetrics(KUBE_PROXY_METRICS);
  const nodes = new DeadNodes({
    ...core,
    gate,
    observer,
    connect: probeTcpPath,
    driver: new RedirectDriver(wakingAfterDelay(resetDelayMs, wakeClients)),
    viewFile: new ViewFile(runtimeFile(process.env, 'dead-nodes.json')),
    readProxyChangeTime: () => kubeProxy.lastSyncQueuedAtMs(),
  });
  gate.onChange(() => nodes.schedule());
  changes.on('member-missed', () => nodes.scheduleNow());
  changes.on('host-answers', () => nodes.onReachabilityChange());
  changes.onAny(['members', 'cluster', 'api-recovered'], () => nodes.schedule());
  return {
    controllers: [nodes],
    start: () => nodes.start(),
    needsDeadMember: (member) => nodes.isAvoided(peers().get(member)?.node),
    metrics: () => [...deadNodeMetrics(nodes.counts), nodes.silentPodMetric],
    explainService: (service) => nodes.explain(service),
  };
}
