import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { EndpointSlice, Node, NodeName, Service, ServiceKey } from '../../../kube/types.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { type Family, familyOf, type Ip, type Prefix, parseIp, prefixContains } from '../../../lib/ip.ts';
import type { Steps } from '../../../lib/steps.ts';

/** Chooses the targets of the test connections that prove that a host can forward traffic. Pure. */

/** The most pod ports or NodePorts of one namespace that are candidates for test connections. */
export const MAX_TARGETS_PER_NAMESPACE = 64;
/** The most pods and NodePorts to choose test connections from. Every namespace gets at least one per kind and IP family. */
export const MAX_TARGETS = 1_024;
/** Pods in this namespace are always test targets, so that a tenant's broken pods cannot fail the test (safety rule 14). */
const SYSTEM_NAMESPACE = 'kube-system';
/** cilium-health listens here once the agent has attached its programs to the NICs (`runServer` in Cilium's pkg/health). */
const CILIUM_HEALTH_PORT = 4240;

export type ProbeTarget = {
  /** `pod`: on another node, to test the CNI. `own-pod`: on this one. `node-port`: on this host, to test the Service proxy. */
  readonly kind: 'pod' | 'own-pod' | 'node-port' | 'cilium';
  readonly ip: Ip;
  readonly port: number;
  readonly namespace: string;
  readonly node: NodeName;
};

export type ClusterView = {
  readonly ownNode: Node | undefined;
  readonly nodes: ReadonlyMap<NodeName, Node>;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Undefined until the API server has listed Services, EndpointSlices and Nodes. */
  readonly slices: Iterable<EndpointSlice> | undefined;
  readonly subnets: readonly Prefix[];
  readonly hasCilium: boolean;
  /** Whether another host asks this one to try the pod with this `subjectOf()`. */
  readonly isRequested?: ((subject: string) => boolean) | undefined;
};

export type FamilyTargets = {
  /** Pods on other nodes, of which the host must reach one. Empty unless a Service with the policy Cluster has such a pod. */
  readonly remotePods: readonly ProbeTarget[];
  /** Other pods, which can prove a host that has no usable `remotePods`. It is no fault if they do not answer. */
  readonly sparePods: readonly ProbeTarget[];
  readonly nodePorts: readonly ProbeTarget[];
};

export type Targets = {
  /** The IP families in which Services have VIPs. */
  readonly families: ReadonlySet<Family>;
  readonly listed?: Readonly<Record<Family, FamilyTargets>> & {
    readonly cilium: readonly ProbeTarget[];
    readonly requested: readonly ProbeTarget[];
    /** The VIPs with the policy Cluster whose endpoints this host reaches without routes to other nodes' pods, in a fair order. */
    readonly selfContainedVips: () => readonly Ip[];
  };
};

/** Identifies a target in gossip. */
export function subjectOf({ ip, port }: ProbeTarget): string {
  return `${ip} ${port}`;
}

export function isSystemPod({ namespace }: Pick<ProbeTarget, 'namespace'>): boolean {
  return namespace === SYSTEM_NAMESPACE;
}

/** The targets that a booting host waits for; undefined while they are not known. */
export function bootTargetsOf({ listed }: Targets): readonly ProbeTarget[] | undefined {
  if (listed === undefined) return undefined;
  const { v4, v6, cilium } = listed;
  return [...v4.remotePods, ...v6.remotePods, ...v4.nodePorts, ...v6.nodePorts, ...cilium];
}

export function* findTargets(view: ClusterView): Steps<Targets> {
  const { ownNode, services, slices, isRequested } = view;
  const families = new Set<Family>();
  for (const service of services.values().filter(hasVip))
    for (const { ip } of service.ingress) if (ip !== undefined) families.add(ip.includes(':') ? 'v6' : 'v4');
  if (slices === undefined) return { families };
  const groups = new Map<string, ProbeTarget[]>();
  const requested: ProbeTarget[] = [];
  /** For each Service with the policy Cluster and ready endpoints, whether one is a pod on another node. */
  const hasRemotePods = { v4: new Map<Service, boolean>(), v6: new Map<Service, boolean>() };
  for (const slice of slices) {
    yield;
    const sliceService = slice.service && services.get(slice.service);
    const service = sliceService && hasVip(sliceService) ? sliceService : undefined;
    const first = slice.ready?.[0];
    if (ownNode === undefined || first === undefined || (service === undefined && !isSystemPod(slice)))
      continue;
    const family = familyOf(first.ip);
    const { pods, isAnyRemote } = podsOf(slice, view);
    if (service?.externalTrafficPolicy === 'Cluster')
      hasRemotePods[family].set(service, isAnyRemote || hasRemotePods[family].get(service) === true);
    for (const target of [...pods, ...nodePortsOf(service, family, ownNode)]) {
      const key = `${target.kind} ${family} ${target.namespace}`;
      const group = groups.get(key) ?? [];
      if (group.length < MAX_TARGETS_PER_NAMESPACE) group.push(target);
      groups.set(key, group);
      if (requested.length < MAX_TARGETS && isRequested?.(subjectOf(target))) requested.push(target);
    }
  }
  const maxPerGroup = Math.max(1, Math.floor(MAX_TARGETS / groups.size));
  const all = [...groups.values()].flatMap((group) => group.slice(0, maxPerGroup));
  const v4 = familyTargets('v4', all, hasRemotePods.v4, view);
  yield;
  const v6 = familyTargets('v6', all, hasRemotePods.v6, view);
  const selfContainedVips = () => selfContainedIn([...hasRemotePods.v4, ...hasRemotePods.v6]);
  return { families, listed: { v4, v6, cilium: ciliumHealthTargets(view), requested, selfContainedVips } };
}

function podsOf({ namespace, ready = [], ports = [] }: EndpointSlice, view: ClusterView) {
  const tcpPorts = ports.filter(isTcp);
  const pods: ProbeTarget[] = [];
  let isAnyRemote = false;
  for (const [index, { ip, node: name }] of ready.entries()) {
    const node = name && view.nodes.get(name);
    if (node === undefined || !isBehindCni(ip, node, view)) continue;
    const kind = node.name === view.ownNode?.name ? 'own-pod' : 'pod';
    isAnyRemote ||= kind === 'pod';
    // A pod may not listen on every port of its Service. Try all ports of the first pod, and only the first port of the others.
    for (const { port } of index === 0 ? tcpPorts : tcpPorts.slice(0, 1))
      pods.push({ kind, ip, port, namespace, node: node.name });
  }
  return { pods, isAnyRemote };
}

function nodePortsOf(service: Service | undefined, family: Family, ownNode: Node): readonly ProbeTarget[] {
  const ip = ownNode.internalIps.find((each) => familyOf(each) === family);
  if (service === undefined || ip === undefined) return [];
  const common = { kind: 'node-port', ip, namespace: service.namespace, node: ownNode.name } as const;
  return service.ports
    .filter(isTcp)
    .flatMap(({ nodePort: port }) => (port === undefined ? [] : { ...common, port }));
}

function familyTargets(
  family: Family,
  all: readonly ProbeTarget[],
  hasRemotePods: ReadonlyMap<Service, boolean>,
  { nodes }: ClusterView,
): FamilyTargets {
  const ofKind = (wanted: ProbeTarget['kind']) =>
    all.filter(({ kind, ip }) => kind === wanted && familyOf(ip) === family);
  const needsRoutes = hasRemotePods.values().some((isRemote) => isRemote);
  const spares = [...(needsRoutes ? [] : ofKind('pod')), ...ofKind('own-pod')];
  return {
    remotePods: needsRoutes ? withoutNonPods(ofKind('pod'), nodes) : [],
    sparePods: hasRemotePods.size > 0 ? withoutNonPods(spares, nodes) : spares.filter(isSystemPod),
    nodePorts: ofKind('node-port'),
  };
}

function selfContainedIn(hasRemotePods: readonly (readonly [Service, boolean])[]): readonly Ip[] {
  const vipsOf = (wanted: boolean) => {
    const services = hasRemotePods.flatMap(([service, isRemote]) => (isRemote === wanted ? service : []));
    const ingress = fairOrder(services, ({ namespace }) => namespace).flatMap((service) => service.ingress);
    return new Set(ingress.flatMap(({ ip = '' }) => parseIp(ip) ?? []));
  };
  return [...vipsOf(false).difference(vipsOf(true))];
}

function hasVip({ type, ingress, labels }: Service): boolean {
  return type === 'LoadBalancer' && ingress.length > 0 && !isIgnoredByKubeProxy(labels);
}

function isTcp({ protocol }: { readonly protocol: string }): boolean {
  return protocol === 'TCP';
}

/** Whether reaching `ip` requires the CNI. hostNetwork pods and machines on the LAN respond without it. */
function isBehindCni(ip: Ip, node: Node, { ownNode, subnets }: ClusterView): boolean {
  if (node.internalIps.includes(ip) || node.externalIps.includes(ip)) return false;
  // The bridge of this node's own pods is one of its subnets.
  return node.name === ownNode?.name || !subnets.some((subnet) => prefixContains(subnet, ip));
}

/** Drops endpoints that are outside the Nodes' podCIDRs, because an EndpointSlice can list any server. Some CNIs ignore podCIDRs. */
function withoutNonPods(pods: readonly ProbeTarget[], nodes: ClusterView['nodes']): readonly ProbeTarget[] {
  const isInCidr = ({ ip, node }: ProbeTarget) =>
    nodes.get(node)?.podNetworks?.some((cidr) => prefixContains(cidr, ip)) === true;
  return pods.some(isInCidr) ? pods.filter((pod) => isSystemPod(pod) || isInCidr(pod)) : pods;
}

function ciliumHealthTargets({ ownNode, hasCilium }: ClusterView): readonly ProbeTarget[] {
  const ip = ownNode?.internalIps[0];
  if (!hasCilium || ownNode === undefined || ip === undefined) return [];
  return [{ kind: 'cilium', ip, port: CILIUM_HEALTH_PORT, namespace: SYSTEM_NAMESPACE, node: ownNode.name }];
}
