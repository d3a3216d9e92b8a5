import { KUBE_PROXY_METRICS, KubeProxyMetrics } from '../../../kube/io/kube-proxy-metrics.ts';
import { runtimeFile } from '../../../sys/files/runtime-file.ts';
import type { Feature, FeatureHost } from '../../controllers/feature.ts';
import type { Gate } from '../common/gate.ts';
import { DeadNodes } from './io/dead-nodes.ts';
import { RedirectDriver } from './io/redirect-driver.ts';
import { ViewFile } from './io/view-file.ts';
import { deadNodeMetrics } from './status.ts';

/** `[dead_nodes]`: steers connections to a VIP away from the pods of a dead node, before Kubernetes marks the Node NotReady. */
export function deadNodesFeature(core: FeatureHost, gate: Gate): Feature {
  const { changes, peers } = core;
  const kubeProxy = new KubeProxyMetrics(KUBE_PROXY_METRICS);
  const nodes = new DeadNodes({
    ...core,
    gate,
    driver: new RedirectDriver(),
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
    metrics: () => deadNodeMetrics(nodes.counts),
    explainService: (service) => nodes.explain(service),
  };
}
