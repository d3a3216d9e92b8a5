/**
 * Chooses the targets of the test connections that prove that a host can forward traffic. Pure.
 *
 * Only pods on other nodes can prove a host, because connections to its own do not cross the pod network. A host that runs all pods of
 * the `Cluster` Services needs no pod network. So it never becomes failing for lack of an answer, and can take the VIPs of a failing
 * host while its own state is unknown.
 */

import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { EndpointSlice, Node, NodeName, Service, ServiceKey } from '../../../kube/types.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import {
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  type Prefix,
  parseIp,
  prefixContains,
} from '../../../lib/ip.ts';
import { memoize } from '../../../lib/memoize.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import { ListCache } from '../../../lib/reuse/list-cache.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { type EndpointsByFamily, endpointsByFamily, type ProxiedSlice } from './proxied-endpoints.ts';

/** The most pod ports or NodePorts of one namespace that are candidates for test connections. */
export const MAX_TARGETS_PER_NAMESPACE = 64;
/** The most pods and NodePorts to choose test connections from. Every namespace gets at least one per kind and IP family. */
export const MAX_TARGETS = 1_024;
/** Pods in this namespace are always test targets, so that a tenant's broken pods cannot fail the test (safety rule 14). */
const SYSTEM_NAMESPACE = 'kube-system';
/** cilium-health listens here once the agent has attached its programs to the NICs (`runServer` in Cilium's pkg/health). */
const CILIUM_HEALTH_PORT = 4240;
const OWN_PORT = { isTcp: true, isNeeded: false };

export type ProbeTarget = {
  /** `pod`: on another node, to test the CNI. `own-pod`: on this one. `node-port`: on this host, to test the Service proxy. */
  readonly kind: 'pod' | 'own-pod' | 'node-port' | 'cilium';
  readonly ip: Ip;
  readonly port: number;
  readonly namespace: string;
  readonly node: NodeName;
  /** False for a pod that has only UDP or SCTP ports. It is sent a TCP SYN all the same, and its reset counts as an answer. */
  readonly isTcp: boolean;
  /** The pod belongs to a Service with the policy Cluster, so a VIP's traffic goes to it from every node. */
  readonly isNeeded: boolean;
};

export type ClusterView = {
  readonly ownNode: Node | undefined;
  readonly nodes: ReadonlyMap<NodeName, Node>;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Undefined until the API server has listed Services, EndpointSlices and Nodes. */
  readonly slices: readonly EndpointSlice[] | undefined;
  readonly subnets: readonly Prefix[];
  readonly hasCilium: boolean;
  /** Whether another host asks this one to try the pod with this `subjectOf()`. */
  readonly isRequested?: ((subject: string) => boolean) | undefined;
};

export type FamilyTargets = {
  /** Pods on other nodes, of which the host must reach one. Empty unless a Service with the policy Cluster has such a pod. */
  readonly remotePods: readonly ProbeTarget[];
  /** Otherwise, pods on other nodes that can prove the host. It is no fault if they do not answer. */
  readonly sparePods: readonly ProbeTarget[];
  readonly ownPods: readonly ProbeTarget[];
  readonly nodePorts: readonly ProbeTarget[];
  /** Whether all Services with a VIP are in one namespace. */
  readonly hasOneTenant: boolean;
};

export type Targets = {
  /** The IP families in which Services have VIPs. */
  readonly families: ReadonlySet<Family>;
  readonly listed?: Readonly<Record<Family, FamilyTargets>> & {
    readonly cilium: readonly ProbeTarget[];
    readonly requested: readonly ProbeTarget[];
    readonly endpoints: EndpointsByFamily;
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
  // A NetworkPolicy may drop TCP to a pod that serves only UDP.
  const pods = [...v4.remotePods, ...v6.remotePods].filter(({ isTcp }) => isTcp);
  return [...pods, ...v4.nodePorts, ...v6.nodePorts, ...cilium];
}

/** What one EndpointSlice contributes to the targets. */
type SliceTargets = ProxiedSlice & {
  /** Undefined if the slice has no ready endpoint that matters. */
  readonly family: Family | undefined;
  /** The Service has a VIP. */
  readonly isProxied: boolean;
  /** The Service has a VIP and the policy Cluster, and the slice has a ready endpoint. */
  readonly isNeeded: boolean;
  readonly hasRemotePods: boolean;
  /** The `groupOf()` of its targets. */
  readonly groups: readonly string[];
  /** Kept only once they were asked for, because most slices of a large cluster are beyond the limits. */
  targets?: readonly ProbeTarget[];
};

/** The results that `findTargets()` reuses from its last call. */
export class TargetCache {
  readonly tenants = new LastResult<ReturnType<typeof tenantsOf>>();
  readonly bySlice = new ListCache<EndpointSlice, SliceTargets>();
}

export function* findTargets(view: ClusterView, cache = new TargetCache()): Steps<Targets> {
  const { ownNode, nodes, services, slices, subnets, isRequested } = view;
  const serviceList = valuesOf(services);
  const { families, hasOneTenant } = cache.tenants.of([serviceList], () => tenantsOf(serviceList));
  if (slices === undefined) return { families };
  const podRules = podRulesOf(slices, nodes);
  const isPod = podTestOf(podRules);
  const bySlice = yield* cache.bySlice.map(slices, {
    inputs: [ownNode, valuesOf(nodes), subnets.map(formatPrefix).join(), ...Object.values(podRules)],
    compute: (slice) => sliceTargetsOf(slice, isPod, view),
    isCurrent: ({ slice, service }) => (slice.service && services.get(slice.service)) === service,
  });
  const targetsIn = ({ slice, service, groups, targets }: SliceTargets) =>
    targets ?? (groups.length === 0 ? [] : targetsOf(slice, service, isPod, view));
  const all = yield* fairTargets(bySlice, (each) => (each.targets = targetsIn(each)));
  const requested: ProbeTarget[] = [];
  if (isRequested !== undefined)
    for (const each of bySlice) {
      yield;
      for (const target of targetsIn(each))
        if (requested.length < MAX_TARGETS && isRequested(subjectOf(target))) requested.push(target);
    }
  const needed = bySlice.filter(({ isNeeded }) => isNeeded);
  const v4 = { ...familyTargets('v4', all, needed), hasOneTenant };
  yield;
  const v6 = { ...familyTargets('v6', all, needed), hasOneTenant };
  const selfContainedVips = () => selfContainedIn(needed);
  const cilium = ciliumHealthTargets(view);
  const endpoints = endpointsByFamily(bySlice.filter(({ isProxied }) => isProxied));
  return { families, listed: { v4, v6, cilium, requested, endpoints, selfContainedVips } };
}

function tenantsOf(services: readonly Service[]) {
  const families = new Set<Family>();
  const withVips = services.filter(hasVip);
  for (const { ingress } of withVips)
    for (const { ip } of ingress) if (ip !== undefined) families.add(ip.includes(':') ? 'v6' : 'v4');
  const hasOneTenant =
    withVips.length > 0 && withVips.every(({ namespace }) => namespace === withVips[0]?.namespace);
  return { families, hasOneTenant };
}

function sliceTargetsOf(slice: EndpointSlice, isPod: IsPod, view: ClusterView): SliceTargets {
  const service = slice.service && view.services.get(slice.service);
  const first = view.ownNode && slice.ready?.[0];
  const isProxied = view.ownNode !== undefined && service !== undefined && hasVip(service);
  const isNeeded = isProxied && first !== undefined && service.externalTrafficPolicy === 'Cluster';
  const targets = isProxied || isSystemPod(slice) ? targetsOf(slice, service, isPod, view) : [];
  return {
    slice,
    onlyOn: isNeeded ? undefined : view.ownNode?.name,
    service,
    family: first && familyOf(first.ip),
    isProxied,
    isNeeded,
    hasRemotePods: targets.some(({ kind }) => kind === 'pod'),
    groups: internGroups([...new Set(targets.map(groupOf))].join()),
  };
}

function targetsOf(
  slice: EndpointSlice,
  sliceService: Service | undefined,
  isPod: IsPod,
  view: ClusterView,
): readonly ProbeTarget[] {
  const first = slice.ready?.[0];
  if (view.ownNode === undefined || first === undefined) return [];
  const service = sliceService && hasVip(sliceService) ? sliceService : undefined;
  const pods = podsOf(slice, service?.externalTrafficPolicy === 'Cluster', isPod, view);
  // A connection to a NodePort ends at one of the Service's endpoints.
  const hasPods = pods.length > 0 || isPod(slice, first.ip, first.node && view.nodes.get(first.node));
  return hasPods ? [...pods, ...nodePortsOf(service, familyOf(first.ip), view.ownNode)] : pods;
}

/** The limits on targets apply to each such group. */
function groupOf({ kind, ip, namespace, isTcp }: ProbeTarget): string {
  return `${kind} ${familyOf(ip)} ${namespace} ${isTcp}`;
}

/** The slices of a namespace share one list of groups, which saves memory. */
const internGroups = memoize(MAX_TARGETS, (text) => (text === '' ? [] : text.split(',')));

/** The first targets of each group, within `MAX_TARGETS_PER_NAMESPACE` and an equal share of `MAX_TARGETS`. */
function* fairTargets(
  bySlice: readonly SliceTargets[],
  targetsIn: (slice: SliceTargets) => readonly ProbeTarget[],
): Steps<readonly ProbeTarget[]> {
  const slicesByGroup = new Map<string, SliceTargets[]>();
  yield* eachInSteps(bySlice, (each) => {
    for (const group of each.groups) {
      const slices = slicesByGroup.get(group);
      if (slices === undefined) slicesByGroup.set(group, [each]);
      else if (slices.length < MAX_TARGETS_PER_NAMESPACE) slices.push(each);
    }
  });
  const limit = Math.min(
    MAX_TARGETS_PER_NAMESPACE,
    Math.max(1, Math.floor(MAX_TARGETS / slicesByGroup.size)),
  );
  const all: ProbeTarget[] = [];
  for (const [group, slices] of slicesByGroup) {
    yield;
    const targets = slices.values().flatMap(targetsIn);
    all.push(...targets.filter((target) => groupOf(target) === group).take(limit));
  }
  return all;
}

type IsPod = (slice: EndpointSlice, ip: Ip, node: Node | undefined) => boolean;

/**
 * Returns a test for whether an endpoint is a pod. A hand-written EndpointSlice can list any server, so its endpoints must be in their
 * Node's podCIDRs. That cannot be demanded if no controller writes slices and the CNI does not use podCIDRs.
 */
function podTestOf({ hasController, ignoresCidrs }: ReturnType<typeof podRulesOf>): IsPod {
  return (slice, ip, node) => slice.isMaintained ?? (ignoresCidrs || (isOnNode(ip, node) ?? !hasController));
}

function podRulesOf(slices: readonly EndpointSlice[], nodes: ClusterView['nodes']) {
  const hasController = slices.some(({ isMaintained }) => isMaintained);
  const isOutside = ({ ready = [] }: EndpointSlice) =>
    ready.some(({ ip, node }) => isOnNode(ip, node && nodes.get(node)) === false);
  return { hasController, ignoresCidrs: !hasController && slices.filter(isSystemPod).some(isOutside) };
}

/** Whether the IP is in the Node's podCIDRs, or the Node's own. Undefined if the Node has no podCIDR of that family. */
function isOnNode(ip: Ip, node: Node | undefined): boolean | undefined {
  if (node?.internalIps.includes(ip)) return true;
  const cidrs = node?.podNetworks?.filter(({ network }) => familyOf(network) === familyOf(ip)) ?? [];
  return cidrs.length === 0 ? undefined : cidrs.some((cidr) => prefixContains(cidr, ip));
}

function podsOf(
  slice: EndpointSlice,
  isNeeded: boolean,
  isPod: IsPod,
  view: ClusterView,
): readonly ProbeTarget[] {
  const { namespace, ready = [], ports = [] } = slice;
  const isTcp = ports.some(isTcpPort);
  // Pods without a TCP port are targets only if a VIP depends on the way to them.
  const testedPorts = isTcp || !isNeeded ? ports.filter(isTcpPort) : ports.slice(0, 1);
  return ready.flatMap(({ ip, node: name }, index) => {
    const node = name && view.nodes.get(name);
    if (node === undefined || !isBehindCni(ip, node, view) || !isPod(slice, ip, node)) return [];
    const kind = node.name === view.ownNode?.name ? 'own-pod' : 'pod';
    // A pod may not listen on every port of its Service. Try all ports of the first pod, and only the first port of the others.
    return (index === 0 ? testedPorts : testedPorts.slice(0, 1)).map(
      ({ port }): ProbeTarget => ({ kind, ip, port, namespace, node: node.name, isTcp, isNeeded }),
    );
  });
}

function nodePortsOf(service: Service | undefined, family: Family, ownNode: Node): readonly ProbeTarget[] {
  const ip = ownNode.internalIps.find((each) => familyOf(each) === family);
  if (service === undefined || ip === undefined) return [];
  const common = {
    ...OWN_PORT,
    kind: 'node-port',
    ip,
    namespace: service.namespace,
    node: ownNode.name,
  } as const;
  return service.ports
    .filter(isTcpPort)
    .flatMap(({ nodePort: port }) => (port === undefined ? [] : { ...common, port }));
}

function familyTargets(family: Family, all: readonly ProbeTarget[], needed: readonly SliceTargets[]) {
  const ofKind = (wanted: ProbeTarget['kind']) =>
    all.filter(({ kind, ip }) => kind === wanted && familyOf(ip) === family);
  const isNeeded = needed.some((each) => each.family === family);
  const needsRoutes = isNeeded && needed.some((each) => each.family === family && each.hasRemotePods);
  // If all Services are `Local`, tenants' pods get no test connections.
  const podsOfKind = (kind: ProbeTarget['kind']) =>
    ofKind(kind).filter((pod) => isNeeded || isSystemPod(pod));
  return {
    remotePods: needsRoutes ? ofKind('pod') : [],
    sparePods: needsRoutes ? [] : podsOfKind('pod'),
    ownPods: podsOfKind('own-pod'),
    nodePorts: ofKind('node-port'),
  };
}

function selfContainedIn(needed: readonly SliceTargets[]): readonly Ip[] {
  const vipsOf = (wanted: boolean) => {
    const slices = needed.filter(({ hasRemotePods }) => hasRemotePods === wanted);
    const services = new Set(slices.flatMap(({ service }) => service ?? []));
    const ingress = fairOrder(services, ({ namespace }) => namespace).flatMap((service) => service.ingress);
    return new Set(ingress.flatMap(({ ip = '' }) => parseIp(ip) ?? []));
  };
  return [...vipsOf(false).difference(vipsOf(true))];
}

function hasVip({ type, ingress, labels }: Service): boolean {
  return type === 'LoadBalancer' && ingress.length > 0 && !isIgnoredByKubeProxy(labels);
}

function isTcpPort({ protocol }: { readonly protocol: string }): boolean {
  return protocol === 'TCP';
}

/** Whether reaching `ip` requires the CNI. hostNetwork pods and machines on the LAN respond without it. */
function isBehindCni(ip: Ip, node: Node, { ownNode, subnets }: ClusterView): boolean {
  if (node.internalIps.includes(ip) || node.externalIps.includes(ip)) return false;
  // The bridge of this node's own pods is one of its subnets.
  return node.name === ownNode?.name || !subnets.some((subnet) => prefixContains(subnet, ip));
}

function ciliumHealthTargets({ ownNode, hasCilium }: ClusterView): readonly ProbeTarget[] {
  const ip = ownNode?.internalIps[0];
  if (!hasCilium || ownNode === undefined || ip === undefined) return [];
  return [
    {
      ...OWN_PORT,
      kind: 'cilium',
      ip,
      port: CILIUM_HEALTH_PORT,
      namespace: SYSTEM_NAMESPACE,
      node: ownNode.name,
    },
  ];
}
