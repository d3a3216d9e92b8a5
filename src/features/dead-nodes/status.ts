import type { ServiceDetails } from '../../daemon/status/explain.ts';
import { type Metric, metric } from '../../daemon/status/metrics-text.ts';
import type { EbpfProxy } from '../../election/types.ts';
import { isIgnoredByKubeProxy } from '../../kube/proxy-labels.ts';
import type { Service } from '../../kube/types.ts';
import { EBPF_BYPASS_TEXT, gateUnavailableText } from '../common/ebpf-proxies.ts';
import type { Gate } from '../common/gate.ts';
import type { ServiceOutcome } from './types.ts';

/** Why this host cannot avoid dead pods at all, and leaves every Service to kube-proxy. */
export type HostBlocker = 'disabled' | 'ipvs' | EbpfProxy | 'unlisted' | 'outdated' | 'refused';

const REASONS = {
  ...EBPF_BYPASS_TEXT,
  cilium: `${EBPF_BYPASS_TEXT.cilium}, and [ebpf] enabled is false`,
  disabled: '[dead_nodes] enabled is false',
  ipvs: 'kube-proxy runs in IPVS mode, or kube-router replaces it',
  unlisted: 'lbd has not been able to list the endpoints and Nodes since it started',
  outdated: "this host's copy of the endpoints may be outdated, because it cannot watch the API server",
  refused: 'the kernel rejected the rules',
  affinity: 'beside Cilium, lbd chooses no pods for a Service with sessionAffinity',
  'other-proxy': 'a proxy other than kube-proxy handles the Service',
  'no-other-pods': 'the Service has no ready pod on another node for a TCP or UDP port that clients may use',
  'too-large': "the Service's pods, ports and source ranges exceed the limits of the rules",
} as const;

export function explainDeadNodes(
  service: Service,
  hostBlocker: HostBlocker | undefined,
  outcome: ServiceOutcome | undefined,
  gate: Gate,
): ServiceDetails {
  // No node sends these connections to another node's pods.
  if (service.externalTrafficPolicy === 'Local') return {};
  const affinity = service.isSticky && gate.isActive ? 'affinity' : undefined;
  const exemption = isIgnoredByKubeProxy(service.labels) ? 'other-proxy' : affinity;
  const blocker = hostBlocker ?? exemption ?? outcome?.blocker;
  const nodes = outcome?.nodes ?? [];
  const reason = gateReason(service, blocker, gate) ?? (blocker && REASONS[blocker]);
  if (reason !== undefined) return { deadNodes: { nodes, reason } };
  return nodes.length === 0 ? {} : { deadNodes: { nodes } };
}

/** The reason that the eBPF program adds to `blocker`, or states more precisely. */
function gateReason(
  service: Service,
  blocker: keyof typeof REASONS | undefined,
  gate: Gate,
): string | undefined {
  if (blocker === 'cilium') return gate.whyUnavailable && gateUnavailableText(gate.whyUnavailable);
  if (!gate.isActive || (blocker !== undefined && blocker !== 'no-other-pods')) return undefined;
  if (service.ports.every(({ protocol }) => protocol !== 'TCP'))
    return 'beside Cilium, lbd chooses pods only for TCP';
  if (blocker !== undefined && !gate.mayRedirectToLocalPods)
    return "the Service has no ready pod on a third node, and Cilium's BPF host routing or host firewall rules out this node's own pods";
  if (gate.isUnanswered(service))
    return 'too many SYNs that lbd sent to other pods got no answer, so Cilium chooses first until one is answered';
  return gate.whyNotRedirected(service);
}

export type DeadNodeCounts = {
  readonly nodeCount: number;
  readonly serviceCount: number;
  readonly deletedFlowCount: number;
};

export function deadNodeMetrics({
  nodeCount,
  serviceCount,
  deletedFlowCount,
}: DeadNodeCounts): readonly Metric[] {
  return [
    metric(
      'gauge',
      'lbd_dead_nodes',
      'Dead nodes whose pods get no new connections from this host.',
      nodeCount,
    ),
    metric(
      'gauge',
      'lbd_dead_node_services',
      'Services for which this host avoids pods on dead nodes.',
      serviceCount,
    ),
    metric(
      'counter',
      'lbd_dead_node_flows_total',
      'TCP connections and UDP flows to pods on dead nodes that this host removed from conntrack.',
      deletedFlowCount,
    ),
  ];
}
