import type { EndpointSlice, NodeName, Service, ServiceKey } from '../../../kube/types.ts';
import { familyOf, formatPrefix, type Ip, type Prefix, parseIp } from '../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';

/** Decides for which ports of which VIPs lbd chooses the pod instead of kube-proxy, and among which pods. */

/** Limits of the table. Overflow: the largest Services stay with kube-proxy, so that one tenant cannot displace the others. */
export const TARGETS_MAX = 32_768;
export const RULES_MAX = 256;

const PROTOCOLS: Readonly<Record<string, number>> = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP };
const PROXY_NAME_LABEL = 'service.kubernetes.io/service-proxy-name';

type Pod = { readonly ip: Ip; readonly node: NodeName };

/** One port of a VIP that has ready pods both on dead nodes and elsewhere. */
export type Redirect = {
  readonly vip: Ip;
  readonly protocol: number;
  readonly port: number;
  /** Other clients stay with kube-proxy, which drops them. Undefined: all clients. */
  readonly sources: readonly Prefix[] | undefined;
  /** By EndpointSlice, because a named port can have another number in each. */
  readonly targets: readonly { readonly ips: readonly Ip[]; readonly port: number }[];
  readonly dead: readonly (readonly Pod[])[];
};

/** What becomes of a Service with ready pods on these dead nodes. */
export type Outcome = {
  readonly nodes: readonly NodeName[];
  /** Absent: new connections avoid these pods. */
  readonly obstacle?: 'no-other-pods' | 'too-large';
};

export type RedirectPlan = {
  readonly redirects: readonly Redirect[];
  readonly outcomes: ReadonlyMap<ServiceKey, Outcome>;
};

export const NO_REDIRECTS: RedirectPlan = { redirects: [], outcomes: new Map() };

export type Candidate = {
  readonly service: Service;
  readonly vips: Ip[];
  readonly slices: EndpointSlice[];
};

export type ClusterView = {
  /** The VIPs of the plan. Any other address in the status of a Service is not lbd's business. */
  readonly addresses: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly slices: Iterable<EndpointSlice>;
};

/** Why lbd never chooses pods for this Service. */
export function exemptionOf(service: Service): 'local' | 'affinity' | 'other-proxy' | undefined {
  if (service.externalTrafficPolicy === 'Local') return 'local';
  if (service.isSticky) return 'affinity';
  return service.labels?.[PROXY_NAME_LABEL] === undefined ? undefined : 'other-proxy';
}

/** The Services with ready pods on the `missed` nodes, and those of the nodes that have such pods. */
export function* findCandidates(
  { addresses, services, slices }: ClusterView,
  missed: ReadonlySet<NodeName>,
): Steps<{ readonly candidates: readonly Candidate[]; readonly nodes: ReadonlySet<NodeName> }> {
  const all = new Map<ServiceKey, Candidate>();
  yield* eachInSteps(addresses, ({ ip, services: keys }) => {
    for (const key of keys) {
      const service = services.get(key as ServiceKey);
      if (service === undefined || exemptionOf(service) !== undefined) continue;
      const candidate = all.get(service.key) ?? { service, vips: [], slices: [] };
      all.set(service.key, candidate);
      candidate.vips.push(ip);
    }
  });
  const [candidates, nodes] = [new Set<Candidate>(), new Set<NodeName>()];
  yield* eachInSteps(slices, (slice) => {
    const candidate = slice.service && all.get(slice.service);
    if (candidate === undefined) return;
    candidate.slices.push(slice);
    for (const { node, ready } of slice.endpoints) {
      if (!ready || node === undefined || !missed.has(node)) continue;
      candidates.add(candidate);
      nodes.add(node);
    }
  });
  return { candidates: [...candidates], nodes };
}

export function* planRedirects(
  candidates: readonly Candidate[],
  dead: ReadonlySet<NodeName>,
): Steps<RedirectPlan> {
  const outcomes = new Map<ServiceKey, Outcome>();
  const wanted = [];
  for (const candidate of candidates) {
    const { nodes, redirects } = yield* redirectsOf(candidate, dead);
    const size = redirects.reduce((sum, redirect) => sum + targetCount(redirect), 0);
    const { key } = candidate.service;
    if (redirects.length > 0) wanted.push({ key, nodes, redirects, size });
    else if (nodes.length > 0) outcomes.set(key, { nodes, obstacle: 'no-other-pods' });
  }
  const accepted: Redirect[] = [];
  const chains = new Set<string>();
  let [targets, rules] = [0, 0];
  const ruleCount = ({ redirects }: { readonly redirects: readonly Redirect[] }) =>
    redirects[0]?.sources?.length ?? 1;
  wanted.sort((left, right) => left.size * ruleCount(left) - right.size * ruleCount(right));
  yield* eachInSteps(wanted, ({ key, nodes, redirects, size }) => {
    const added = new Map(redirects.map((redirect) => [chainKey(redirect), redirect.sources?.length ?? 1]));
    for (const chain of added.keys()) if (chains.has(chain)) added.delete(chain);
    const addedRules = added.values().reduce((sum, count) => sum + count, 0);
    const fits = targets + size <= TARGETS_MAX && rules + addedRules <= RULES_MAX;
    outcomes.set(key, fits ? { nodes } : { nodes, obstacle: 'too-large' });
    if (!fits) return;
    [targets, rules] = [targets + size, rules + addedRules];
    for (const chain of added.keys()) chains.add(chain);
    accepted.push(...redirects);
  });
  return { redirects: accepted, outcomes };
}

export function targetCount({ targets }: Redirect): number {
  return targets.reduce((sum, { ips }) => sum + ips.length, 0);
}

/** Redirects with the same key share their rules. */
export function chainKey(redirect: Redirect): string {
  return `${familyOf(redirect.vip)} ${targetCount(redirect)} ${redirect.sources?.map(formatPrefix)}`;
}

function* redirectsOf(
  { service, vips, slices }: Candidate,
  deadNodes: ReadonlySet<NodeName>,
): Steps<{ readonly nodes: readonly NodeName[]; readonly redirects: readonly Redirect[] }> {
  const nodes = new Set<NodeName>();
  const ports = new Map<string, { targets: Redirect['targets'][number][]; dead: (readonly Pod[])[] }>();
  for (const { addressType, ready = [], ports: slicePorts = [] } of slices) {
    yield;
    const family = addressType === 'IPv6' ? 'v6' : 'v4';
    const [ips, dead]: [Ip[], Pod[]] = [[], []];
    for (const { ip, node } of ready.filter((pod) => familyOf(pod.ip) === family)) {
      if (node !== undefined && deadNodes.has(node)) dead.push({ ip, node });
      else ips.push(ip);
    }
    for (const { node } of dead) nodes.add(node);
    for (const { name = '', protocol, port } of slicePorts) {
      const key = `${family} ${protocol} ${name}`;
      const found = ports.get(key) ?? { targets: [], dead: [] };
      ports.set(key, found);
      if (ips.length > 0) found.targets.push({ ips, port });
      if (dead.length > 0) found.dead.push(dead);
    }
  }
  const redirects: Redirect[] = [];
  for (const vip of vips) {
    // kube-proxy has no rules for a VIP in the mode Proxy.
    if (!service.ingress.some(({ ip = '', ipMode }) => parseIp(ip) === vip && ipMode !== 'Proxy')) continue;
    const family = familyOf(vip);
    const sources = service.sourceRanges?.filter(({ network }) => familyOf(network) === family);
    if (sources?.length === 0) continue;
    yield* eachInSteps(service.ports, ({ name = '', protocol: word, port }) => {
      const [protocol, found] = [PROTOCOLS[word], ports.get(`${family} ${word} ${name}`)];
      if (protocol === undefined || found === undefined) return;
      if (found.targets.length > 0 && found.dead.length > 0)
        redirects.push({ vip, protocol, port, sources, ...found });
    });
  }
  return { nodes: [...nodes].sort(), redirects };
}
