/** Plans the DNAT rules that override kube-proxy while a node is dead, so that connections to a VIP go only to live pods. */

import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { EndpointSlice, NodeName, Service, ServiceKey } from '../../../kube/types.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { familyOf, formatPrefix, type Ip, type Prefix, parseIp, prefixContains } from '../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';

/**
 * Maximum number of (VIP, port, live pod) entries in the redirect table. Namespaces share this limit fairly. If a namespace exceeds
 * its share, lbd does not redirect its largest Services.
 */
export const MAX_TARGETS = 32_768;
export const MAX_RULES = 256;
/** Maximum number of (VIP, port, dead pod) combinations whose conntrack entries lbd deletes. Namespaces share this limit fairly. */
export const MAX_DEAD_TARGETS = 32_768;

const PROTOCOLS: Readonly<Record<string, number>> = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP };

type Pod = { readonly ip: Ip; readonly node: NodeName };

/** One port of a VIP that has ready pods on both dead and live nodes. */
export type Redirect = {
  readonly vip: Ip;
  readonly protocol: number;
  readonly port: number;
  /** The Service's `loadBalancerSourceRanges`, or undefined if any client may connect. kube-proxy drops the other clients. */
  readonly sources: readonly Prefix[] | undefined;
  /** Set if the VIP itself is an allowed source IP, because its owner connects from it. kube-proxy allows it if the node's IP is allowed. */
  readonly allowsVipSource?: true;
  /** The live pods, grouped by EndpointSlice, because a named port can have a different number in each. */
  readonly targets: readonly { readonly ips: readonly Ip[]; readonly port: number }[];
  readonly deadPods: readonly (readonly Pod[])[];
  /** The targets that see the client's IP. Only beside Cilium, which does not masquerade connections to the node's own pods. */
  readonly localPods?: readonly Ip[];
};

/** The result for one Service: the dead `nodes` that have its ready pods, and whether new connections avoid those pods. */
export type ServiceOutcome = {
  readonly nodes: readonly NodeName[];
  /** Why the dead pods cannot be avoided. Absent if new connections avoid them. */
  readonly blocker?: 'no-other-pods' | 'too-large';
};

export type RedirectPlan = {
  readonly redirects: readonly Redirect[];
  readonly outcomes: ReadonlyMap<ServiceKey, ServiceOutcome>;
};

export const NO_REDIRECTS: RedirectPlan = { redirects: [], outcomes: new Map() };

export type AffectedService = {
  readonly service: Service;
  readonly vips: Ip[];
  readonly slices: EndpointSlice[];
};

export type ClusterView = {
  /** The VIPs that lbd manages, each with its Services. Any other address in a Service's status is ignored. */
  readonly addresses: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly slices: Iterable<EndpointSlice>;
};

/** Why lbd never redirects this Service's connections away from dead nodes. Undefined if it may. */
export function exemptionOf(service: Service): 'local' | 'affinity' | 'other-proxy' | undefined {
  if (service.externalTrafficPolicy === 'Local') return 'local';
  if (service.isSticky) return 'affinity';
  return isIgnoredByKubeProxy(service.labels) ? 'other-proxy' : undefined;
}

/** Finds the Services with ready pods on the `suspects` nodes, and which of those nodes have such pods. */
export function* findAffectedServices(
  { addresses, services, slices }: ClusterView,
  suspects: ReadonlySet<NodeName>,
): Steps<{ readonly candidates: readonly AffectedService[]; readonly nodes: ReadonlySet<NodeName> }> {
  const all = new Map<ServiceKey, AffectedService>();
  yield* eachInSteps(addresses, ({ ip, services: keys }) => {
    for (const key of keys) {
      const service = services.get(key as ServiceKey);
      if (service === undefined || exemptionOf(service) !== undefined) continue;
      const candidate = all.get(service.key) ?? { service, vips: [], slices: [] };
      all.set(service.key, candidate);
      candidate.vips.push(ip);
    }
  });
  const [candidates, nodes] = [new Set<AffectedService>(), new Set<NodeName>()];
  yield* eachInSteps(slices, (slice) => {
    const candidate = slice.service && all.get(slice.service);
    if (candidate === undefined) return;
    candidate.slices.push(slice);
    for (const { node, ready } of slice.endpoints) {
      if (!ready || node === undefined || !suspects.has(node)) continue;
      candidates.add(candidate);
      nodes.add(node);
    }
  });
  return { candidates: [...candidates], nodes };
}

/** The redirects of one Service, and how many live pods, dead pods and rules they add to the size-limited table. */
type TableUsage = {
  readonly service: Service;
  readonly nodes: readonly NodeName[];
  readonly redirects: readonly Redirect[];
  readonly liveTargetCount: number;
  readonly deadTargetCount: number;
  /** The number of rules in each nftables chain that the Service needs, by `chainKey()`. Other Services may share these chains. */
  readonly ruleCountByChain: ReadonlyMap<string, number>;
};

/**
 * Plans the DNAT rules that avoid the pods on `deadNodes`, within the table's limits. `nodeIps` are this node's IPs. Like kube-proxy,
 * lbd checks the first IP of each family against a Service's source ranges.
 */
export function* planRedirects(
  candidates: readonly AffectedService[],
  deadNodes: ReadonlySet<NodeName>,
  nodeIps: readonly Ip[] = [],
): Steps<RedirectPlan> {
  const outcomes = new Map<ServiceKey, ServiceOutcome>();
  const usages: TableUsage[] = [];
  const usedKeys = new Set<string>();
  for (const candidate of candidates) {
    const { service } = candidate;
    const { nodes, redirects } = yield* redirectsOf(candidate, deadNodes, nodeIps);
    const usage = yield* tableUsageOf(service, nodes, redirects);
    const isTooLarge =
      fractionOfLimits(usage, new Set()) > 1 || (nodes.length > 0 && service.sourceRanges?.length === 0);
    if (isTooLarge) outcomes.set(service.key, { nodes, blocker: 'too-large' });
    else if (redirects.length > 0) usages.push(usage);
    else if (nodes.length > 0) outcomes.set(service.key, { nodes, blocker: 'no-other-pods' });
  }
  const accepted: Redirect[] = [];
  const chains = new Set<string>();
  const used = { targets: 0, deadPods: 0, rules: 0 };
  yield* eachInSteps(inFairOrder(usages), (usage) => {
    const { service, nodes, redirects } = usage;
    const targets = used.targets + usage.liveTargetCount;
    const deadPods = used.deadPods + usage.deadTargetCount;
    const rules = used.rules + newRuleCount(usage, chains);
    const fits = targets <= MAX_TARGETS && deadPods <= MAX_DEAD_TARGETS && rules <= MAX_RULES;
    outcomes.set(service.key, fits ? { nodes } : { nodes, blocker: 'too-large' });
    if (!fits) return;
    Object.assign(used, { targets, deadPods, rules });
    for (const chain of usage.ruleCountByChain.keys()) chains.add(chain);
    for (const redirect of redirects) {
      // Skip a duplicate VIP and port, which Services that share a VIP may list: the kernel would reject the whole table.
      const key = `${redirect.vip} ${redirect.protocol} ${redirect.port}`;
      if (!usedKeys.has(key)) accepted.push(redirect);
      usedKeys.add(key);
    }
  });
  return { redirects: accepted, outcomes };
}

function* tableUsageOf(
  service: Service,
  nodes: readonly NodeName[],
  redirects: readonly Redirect[],
): Steps<TableUsage> {
  const ruleCountByChain = new Map<string, number>();
  let [liveTargetCount, deadTargetCount] = [0, 0];
  yield* eachInSteps(redirects, (redirect) => {
    liveTargetCount += targetCount(redirect);
    deadTargetCount += redirect.deadPods.reduce((sum, pods) => sum + pods.length, 0);
    ruleCountByChain.set(
      chainKey(redirect),
      (redirect.sources?.length ?? 1) + (redirect.allowsVipSource ? 1 : 0),
    );
  });
  return { service, nodes, redirects, liveTargetCount, deadTargetCount, ruleCountByChain };
}

/** Orders Services for table space. Namespaces take turns, smallest Service first. A shared chain counts once per namespace. */
function inFairOrder(usages: readonly TableUsage[]): readonly TableUsage[] {
  const none = new Set<string>();
  const sized = usages.map((usage) => ({ usage, size: fractionOfLimits(usage, none) }));
  const sorted = sized.sort((left, right) => left.size - right.size).map(({ usage }) => usage);
  const chargedChains = new Map<string, Set<string>>();
  return fairOrder(
    sorted,
    ({ service }) => service.namespace,
    (usage) => {
      const chains = chargedChains.get(usage.service.namespace) ?? new Set();
      chargedChains.set(usage.service.namespace, chains);
      const share = fractionOfLimits(usage, chains);
      for (const chain of usage.ruleCountByChain.keys()) chains.add(chain);
      return share;
    },
  );
}

/** The share of the redirect table that a Service needs: the largest of its fractions of the three limits. Existing chains are free. */
function fractionOfLimits(usage: TableUsage, existingChains: ReadonlySet<string>): number {
  return Math.max(
    usage.liveTargetCount / MAX_TARGETS,
    usage.deadTargetCount / MAX_DEAD_TARGETS,
    newRuleCount(usage, existingChains) / MAX_RULES,
  );
}

function newRuleCount({ ruleCountByChain }: TableUsage, existingChains: ReadonlySet<string>): number {
  return ruleCountByChain
    .entries()
    .reduce((sum, [chain, rules]) => sum + (existingChains.has(chain) ? 0 : rules), 0);
}

export function targetCount({ targets }: Redirect): number {
  return targets.reduce((sum, { ips }) => sum + ips.length, 0);
}

/** Identifies the nftables chain that a redirect needs. Redirects with the same family, pod count and allowed sources share one. */
export function chainKey(redirect: Redirect): string {
  const { vip, sources } = redirect;
  if (sources !== undefined && !sourceRangeTexts.has(sources))
    sourceRangeTexts.set(sources, sources.map(formatPrefix).join());
  return `${familyOf(vip)} ${targetCount(redirect)} ${redirect.allowsVipSource} ${sources && sourceRangeTexts.get(sources)}`;
}

/** Caches formatted source ranges, because all ports of a VIP share one list, which may be long. */
const sourceRangeTexts = new WeakMap<readonly Prefix[], string>();

function* redirectsOf(
  { service, vips, slices }: AffectedService,
  deadNodes: ReadonlySet<NodeName>,
  nodeIps: readonly Ip[],
): Steps<{ readonly nodes: readonly NodeName[]; readonly redirects: readonly Redirect[] }> {
  const nodes = new Set<NodeName>();
  const ports = new Map<string, { targets: Redirect['targets'][number][]; deadPods: (readonly Pod[])[] }>();
  for (const { addressType, ready = [], ports: slicePorts = [] } of slices) {
    yield;
    const family = addressType === 'IPv6' ? 'v6' : 'v4';
    const [ips, deadPods]: [Ip[], Pod[]] = [[], []];
    for (const { ip, node } of ready.filter((pod) => familyOf(pod.ip) === family)) {
      if (node !== undefined && deadNodes.has(node)) deadPods.push({ ip, node });
      else ips.push(ip);
    }
    for (const { node } of deadPods) nodes.add(node);
    for (const { name = '', protocol, port } of slicePorts) {
      const key = `${family} ${protocol} ${name}`;
      const backends = ports.get(key) ?? { targets: [], deadPods: [] };
      ports.set(key, backends);
      if (ips.length > 0) backends.targets.push({ ips, port });
      if (deadPods.length > 0) backends.deadPods.push(deadPods);
    }
  }
  const redirects: Redirect[] = [];
  for (const vip of vips) {
    // kube-proxy has no rules for a VIP with `ipMode: Proxy`.
    if (!service.ingress.some(({ ip = '', ipMode }) => parseIp(ip) === vip && ipMode !== 'Proxy')) continue;
    const family = familyOf(vip);
    const clients = allowedClientsOf(service, vip, nodeIps);
    yield* eachInSteps(service.ports, ({ name = '', protocol: protocolName, port }) => {
      const [protocol, backends] = [PROTOCOLS[protocolName], ports.get(`${family} ${protocolName} ${name}`)];
      if (protocol === undefined || backends === undefined) return;
      if (backends.targets.length > 0 && backends.deadPods.length > 0)
        redirects.push({ vip, protocol, port, ...clients, ...backends });
    });
  }
  return { nodes: [...nodes].sort(), redirects };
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
