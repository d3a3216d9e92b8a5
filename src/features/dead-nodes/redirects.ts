/** Plans the DNAT rules that override kube-proxy, so that connections to a VIP avoid silent pods and those on dead nodes. */

import { hasProxyMode, isIgnoredByKubeProxy } from '../../kube/proxy-labels.ts';
import type { EndpointSlice, NodeName, ReadyPod, Service, ServiceKey } from '../../kube/types.ts';
import { type Family, familyOf, type Ip, parseIp, prefixContains } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { hashText, rendezvousHash } from '../../placement/rendezvous.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../sys/constants.ts';
import { candidatePods } from './port-pods.ts';
import { type ServiceRedirects, servicesThatFit } from './redirect-limits.ts';
import { silentPodKey } from './silent-pods.ts';
import type {
  AffectedService,
  AvoidedPod,
  ClusterView,
  Faults,
  Redirect,
  RedirectPlan,
  ServiceOutcome,
  SilentPod,
  SilentPorts,
} from './types.ts';

/** With session affinity, the hash of a client's IP has this many values. */
export const STICKY_BUCKETS = 64;

const PROTOCOLS: Readonly<Record<string, number>> = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP };

export const NO_REDIRECTS: RedirectPlan = { redirects: [], outcomes: new Map() };
export const NO_SILENT_PORTS: SilentPorts = new Map();

/** What the plan needs to know about this host. Like kube-proxy, lbd checks the first of `nodeIps` in each family against source ranges. */
export type OwnView = {
  readonly node?: NodeName;
  readonly nodeIps?: readonly Ip[];
  readonly silent?: SilentPorts;
  /** What Services with session affinity avoid. Default: the same as others. */
  readonly lasting?: Faults;
};

/** Whether this host sends the Service's connections to the pods of other nodes, and so has to avoid those of a dead one. */
export function usesOtherNodes(service: Service): boolean {
  return service.externalTrafficPolicy !== 'Local' && !isIgnoredByKubeProxy(service.labels);
}

/** Finds the Services with silent pods or with ready pods on the `suspects` nodes, and which of those nodes have such pods. */
export function* findAffectedServices(
  { addresses, services, slices }: ClusterView,
  suspects: ReadonlySet<NodeName>,
  silent: SilentPorts = NO_SILENT_PORTS,
): Steps<{ readonly candidates: readonly AffectedService[]; readonly nodes: ReadonlySet<NodeName> }> {
  const all = new Map<ServiceKey, AffectedService>();
  yield* eachInSteps(addresses, ({ ip, services: keys }) => {
    for (const key of keys) {
      const service = services.get(key as ServiceKey);
      if (service === undefined || isIgnoredByKubeProxy(service.labels)) continue;
      all.getOrInsert(service.key, { service, vips: [], slices: [] }).vips.push(ip);
    }
  });
  const [candidates, nodes] = [new Set<AffectedService>(), new Set<NodeName>()];
  yield* eachInSteps(slices, (slice) => {
    const candidate = slice.service && all.get(slice.service);
    if (candidate === undefined) return;
    candidate.slices.push(slice);
    if (silent.size > 0 && slice.ready?.some((pod) => silent.has(silentPodKey(slice.namespace, pod))))
      candidates.add(candidate);
    for (const { node, ready } of usesOtherNodes(candidate.service) ? slice.endpoints : []) {
      if (!ready || node === undefined || !suspects.has(node)) continue;
      candidates.add(candidate);
      nodes.add(node);
    }
  });
  return { candidates: [...candidates], nodes };
}

/** Plans the DNAT rules that avoid the pods on `deadNodes` and the silent ones, within the table's limits. */
export function* planRedirects(
  candidates: readonly AffectedService[],
  deadNodes: ReadonlySet<NodeName>,
  own: OwnView = {},
): Steps<RedirectPlan> {
  const outcomes = new Map<ServiceKey, ServiceOutcome>();
  const wanted: ServiceRedirects[] = [];
  const faults = { deadNodes, silent: own.silent ?? NO_SILENT_PORTS };
  for (const candidate of candidates) {
    const { service } = candidate;
    const { nodes, redirects } = yield* redirectsOf(
      candidate,
      (service.isSticky && own.lasting) || faults,
      own,
    );
    if (nodes.length + redirects.length === 0) continue;
    const hasUnknownSources = service.sourceRanges?.length === 0;
    const blocker = redirects.length > 0 || hasUnknownSources ? 'too-large' : 'no-other-pods';
    const silentPods = silentPodsOf(redirects);
    outcomes.set(service.key, { nodes, ...(silentPods.length > 0 && { silentPods }), blocker });
    if (redirects.length > 0 && !hasUnknownSources) wanted.push({ service, redirects });
  }
  // Services that share a VIP may list a port twice, and the kernel would reject the whole table.
  const byPort = new Map<string, Redirect>();
  yield* eachInSteps(yield* servicesThatFit(wanted), ({ service, redirects }) => {
    const { blocker: _, ...outcome } = outcomes.get(service.key) ?? { nodes: [] };
    outcomes.set(service.key, outcome);
    for (const each of redirects) byPort.getOrInsert(`${each.vip} ${each.protocol} ${each.port}`, each);
  });
  return { redirects: [...byPort.values()], outcomes };
}

function silentPodsOf(redirects: readonly Redirect[]): readonly SilentPod[] {
  const lists = new Set(redirects.flatMap(({ deadPods }) => deadPods));
  const silent = [...lists].flat().filter((pod): pod is SilentPod => pod.silentPort !== undefined);
  return [...new Map(silent.map((pod) => [`${pod.ip} ${pod.silentPort}`, pod])).values()];
}

/** The pods of one port in one EndpointSlice. `silent` are among `live`, unless they have been removed. */
type SlicePods = {
  readonly port: number;
  readonly live: readonly Ip[];
  readonly dead: readonly AvoidedPod[];
  readonly silent: readonly SilentPod[];
};

function* redirectsOf(
  { service, vips, slices }: AffectedService,
  { deadNodes, silent }: Faults,
  { node: ownNode, nodeIps = [] }: OwnView,
): Steps<{ readonly nodes: readonly NodeName[]; readonly redirects: readonly Redirect[] }> {
  const nodes = new Set<NodeName>();
  const ports = new Map<string, SlicePods[]>();
  const isLocal = service.externalTrafficPolicy === 'Local';
  const isDead = ({ node }: ReadyPod) => !isLocal && node !== undefined && deadNodes.has(node);
  for (const slice of slices) {
    yield;
    const family: Family = slice.addressType === 'IPv6' ? 'v6' : 'v4';
    const pods = candidatePods(service, slice, ownNode).filter(({ ip }) => familyOf(ip) === family);
    const [dead, others] = [pods.filter(isDead), pods.filter((pod) => !isDead(pod))];
    for (const { node } of dead) if (node !== undefined) nodes.add(node);
    const live = slice.isRemoved ? [] : others.map(({ ip }) => ip);
    const silentAt = silentLookup(slice, others, silent);
    for (const { name = '', protocol, port } of slice.ports ?? [])
      ports
        .getOrInsert(`${family} ${protocol} ${name}`, [])
        .push({ port, live, dead, silent: silentAt(protocol, port) });
  }
  const redirects: Redirect[] = [];
  for (const vip of vips) {
    // kube-proxy has no rules for a VIP with `ipMode: Proxy`.
    if (!service.ingress.some(({ ip = '' }) => parseIp(ip) === vip) || hasProxyMode(service, vip)) continue;
    const common = { vip, ...allowedClientsOf(service, vip, nodeIps), ...(isLocal && { isLocal }) };
    for (const { name = '', protocol: protocolName, port } of service.ports) {
      yield;
      const protocol = PROTOCOLS[protocolName];
      const { targets, deadPods } = split(ports.get(`${familyOf(vip)} ${protocolName} ${name}`) ?? []);
      if (protocol === undefined || targets.length === 0 || deadPods.length === 0) continue;
      const choice = service.isSticky
        ? { isSticky: service.isSticky, targets: yield* bucketsOf(targets) }
        : { targets };
      redirects.push({ ...common, protocol, port, ...choice, deadPods });
    }
  }
  return { nodes: [...nodes].sort(), redirects };
}

/**
 * Returns a function that finds the silent ones among `pods` for a port. UDP has no handshake, so it follows the pod's TCP port with the
 * same number, or any that loses packets. Another one that refuses may only lack a server, as where just a leader listens.
 */
function silentLookup({ namespace }: EndpointSlice, pods: readonly ReadyPod[], silent: SilentPorts) {
  const withPorts = (silent.size === 0 ? [] : pods).flatMap((pod) => {
    const ports = silent.get(silentPodKey(namespace, pod));
    return ports === undefined ? [] : { pod, ports };
  });
  return (protocol: string, port: number): readonly SilentPod[] =>
    withPorts.flatMap(({ pod, ports }) => {
      const isFollowed = (each: number) =>
        each === port || (protocol !== 'TCP' && ports.get(each) === 'lost');
      const silentPort = ports.keys().find(isFollowed);
      return silentPort === undefined ? [] : { ...pod, silentPort };
    });
}

/** If only silent pods are left, they get the connections: unlike those on a dead node, they may recover at any moment. */
function split(slices: readonly SlicePods[]): Pick<Redirect, 'targets' | 'deadPods'> {
  const avoidsSilent = slices.some(({ live, silent }) => live.length > silent.length);
  const targets = slices.map(({ port, live, silent }) => {
    if (!avoidsSilent || silent.length === 0) return { ips: live, port };
    const silentIps = new Set(silent.map(({ ip }) => ip));
    return { ips: live.filter((ip) => !silentIps.has(ip)), port };
  });
  const deadPods = slices.flatMap(({ dead, silent }) => (avoidsSilent ? [dead, silent] : [dead]));
  return {
    targets: targets.filter(({ ips }) => ips.length > 0),
    deadPods: deadPods.filter((pods) => pods.length > 0),
  };
}

/** Gives each bucket a pod by rendezvous hashing. So all hosts agree, and the loss of a pod moves only its own clients. */
function* bucketsOf(targets: Redirect['targets']): Steps<Redirect['targets']> {
  const pods = targets.flatMap(({ ips, port }) => ips.map((ip) => ({ ips: [ip], port, hash: hashText(ip) })));
  const buckets: Redirect['targets'][number][] = [];
  for (let bucket = 0; bucket < STICKY_BUCKETS; bucket++) {
    const scoreOf = (pod: { readonly hash: number }) => rendezvousHash(bucket, pod.hash);
    const { ips, port } = pods.reduce((best, pod) => (scoreOf(pod) > scoreOf(best) ? pod : best));
    buckets.push({ ips, port });
    yield;
  }
  return buckets;
}

/** The clients that kube-proxy allows for a VIP: the Service's source ranges of that IP family, or all clients if it has none. */
function allowedClientsOf(
  { sourceRanges = [] }: Service,
  vip: Ip,
  nodeIps: readonly Ip[],
): Pick<Redirect, 'sources' | 'allowsVipSource'> {
  const sources = sourceRanges.filter(({ network }) => familyOf(network) === familyOf(vip));
  if (sources.length === 0) return { sources: undefined };
  const allows = (ip: Ip | undefined) =>
    ip !== undefined && sources.some((range) => prefixContains(range, ip));
  const nodeIp = nodeIps.find((ip) => familyOf(ip) === familyOf(vip));
  return allows(nodeIp) && !allows(vip) ? { sources, allowsVipSource: true } : { sources };
}
