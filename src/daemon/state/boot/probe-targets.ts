import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { EndpointSlice, Node, NodeName, Service, ServiceKey } from '../../../kube/types.ts';
import { type Family, familyOf, type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';
import type { Steps } from '../../../lib/steps.ts';

/** Chooses the targets of the test connections that prove that a host can forward traffic after a boot. Pure. */

/** The most pod ports or NodePorts of one namespace that are candidates for test connections. */
export const MAX_TARGETS_PER_NAMESPACE = 64;
/** The most pods and NodePorts to choose test connections from. Every namespace gets at least one per kind and IP family. */
export const MAX_TARGETS = 1_024;
/** Pods in this namespace are always test targets, so that a tenant's broken pods cannot fail the boot test (safety rule 14). */
const SYSTEM_NAMESPACE = 'kube-system';
/** cilium-health listens here once the agent has attached its programs to the NICs (`runServer` in Cilium's pkg/health). */
const CILIUM_HEALTH_PORT = 4240;

export type ProbeTarget = {
  /** `pod`: on another node, to test the CNI. `node-port`: on this host, to test the Service proxy. */
  readonly kind: 'pod' | 'node-port' | 'cilium';
  readonly ip: Ip;
  readonly port: number;
  readonly namespace: string;
  readonly node: NodeName;
};

export type ClusterView = {
  readonly ownNode: Node;
  readonly nodes: ReadonlyMap<NodeName, Node>;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly slices: Iterable<EndpointSlice>;
  readonly subnets: readonly Prefix[];
  readonly hasCilium: boolean;
};

export function* findTargets(view: ClusterView): Steps<readonly ProbeTarget[]> {
  const { ownNode, nodes, services, slices } = view;
  const targetsByGroup = new Map<string, ProbeTarget[]>();
  const addTarget = (target: ProbeTarget): void => {
    const key = `${target.kind} ${familyOf(target.ip)} ${target.namespace}`;
    const list = targetsByGroup.get(key) ?? [];
    if (list.length < MAX_TARGETS_PER_NAMESPACE) list.push(target);
    targetsByGroup.set(key, list);
  };
  /** The IP families in which the CNI must work, because a Service with traffic policy Cluster has pods on other nodes. */
  const requiredFamilies = new Set<Family>();
  for (const slice of slices) {
    yield;
    const { namespace, ready = [], ports = [] } = slice;
    const sliceService = slice.service && services.get(slice.service);
    const service = sliceService && hasVip(sliceService) ? sliceService : undefined;
    if (ready[0] === undefined || (service === undefined && namespace !== SYSTEM_NAMESPACE)) continue;
    const family = familyOf(ready[0].ip);
    const tcpPorts = ports.filter(isTcp);
    for (const [index, { ip, node: name }] of ready.entries()) {
      const node = name && nodes.get(name);
      if (node === undefined || !isBehindCni(ip, node, view)) continue;
      if (service?.externalTrafficPolicy === 'Cluster') requiredFamilies.add(family);
      // A pod may not listen on every port of its Service. Try all ports of the first pod, and only the first port of the others.
      for (const { port } of index === 0 ? tcpPorts : tcpPorts.slice(0, 1))
        addTarget({ kind: 'pod', ip, port, namespace, node: node.name });
    }
    const ip = ownNode.internalIps.find((each) => familyOf(each) === family);
    for (const { nodePort: port } of service?.ports.filter(isTcp) ?? [])
      if (ip !== undefined && port !== undefined)
        addTarget({ kind: 'node-port', ip, port, namespace, node: ownNode.name });
  }
  const maxPerGroup = Math.max(1, Math.floor(MAX_TARGETS / targetsByGroup.size));
  const all = [...targetsByGroup.values()].flatMap((list) => list.slice(0, maxPerGroup));
  const nodePorts = all.filter(({ kind }) => kind === 'node-port');
  const pods: ProbeTarget[] = [];
  for (const family of requiredFamilies) {
    yield;
    const ofFamily = all.filter(({ kind, ip }) => kind === 'pod' && familyOf(ip) === family);
    for (const pod of withoutNonPods(ofFamily, nodes)) pods.push(pod);
  }
  return [...pods, ...nodePorts, ...ciliumHealthTargets(view)];
}

function hasVip({ type, ingress, labels }: Service): boolean {
  return type === 'LoadBalancer' && ingress.length > 0 && !isIgnoredByKubeProxy(labels);
}

function isTcp({ protocol }: { readonly protocol: string }): boolean {
  return protocol === 'TCP';
}

/** Whether reaching `ip` requires the CNI's routes. Local pods, hostNetwork pods and machines on the LAN respond without them. */
function isBehindCni(ip: Ip, node: Node, { ownNode, subnets }: ClusterView): boolean {
  if (node.name === ownNode.name || node.internalIps.includes(ip) || node.externalIps.includes(ip))
    return false;
  return !subnets.some((subnet) => prefixContains(subnet, ip));
}

/** Drops endpoints that are outside the Nodes' podCIDRs, because an EndpointSlice can list any server. Some CNIs ignore podCIDRs. */
function withoutNonPods(pods: readonly ProbeTarget[], nodes: ClusterView['nodes']): readonly ProbeTarget[] {
  const isInCidr = ({ ip, node }: ProbeTarget) =>
    nodes.get(node)?.podNetworks?.some((cidr) => prefixContains(cidr, ip)) === true;
  return pods.some(isInCidr)
    ? pods.filter((pod) => pod.namespace === SYSTEM_NAMESPACE || isInCidr(pod))
    : pods;
}

function ciliumHealthTargets({ ownNode, hasCilium }: ClusterView): readonly ProbeTarget[] {
  const [ip] = ownNode.internalIps;
  if (!hasCilium || ip === undefined) return [];
  return [{ kind: 'cilium', ip, port: CILIUM_HEALTH_PORT, namespace: SYSTEM_NAMESPACE, node: ownNode.name }];
}
