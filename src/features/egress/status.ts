/** Reports which Services' pods use their egress IP, and why others do not. */

import { problem, problemList } from '../../daemon/messages/problems/problem.ts';
import type { Problem, ServiceEgress } from '../../daemon/types.ts';
import type { MemberMeta } from '../../election/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { EgressCondition, EndpointSlice, Service, ServiceKey } from '../../kube/types.ts';
import type { Compat } from '../../lib/compat.ts';
import type { Ip } from '../../lib/ip.ts';
import { hasHostAddress, requestedEgress } from './egress-pods.ts';
import { egressStateOf } from './facts.ts';
import type { VipPortUsage } from './io/egress-conntrack.ts';
import { type EgressRefusal, egressReason } from './messages.ts';
import { ackTextsByVip, type PortBlockInputs } from './port-blocks.ts';

export type EgressStatusInputs = {
  readonly compat: Compat;
  readonly slices: Iterable<EndpointSlice>;
  /** The live members, including this host. */
  readonly members: Iterable<{ readonly name: string; readonly meta: Pick<MemberMeta, 'node' | 'facts'> }>;
  /** This host's egress state. `isEnabled`: it has `[egress] enabled = true`. */
  readonly thisHost: {
    readonly node: string;
    readonly isEnabled: boolean;
    readonly refused: ReadonlyMap<ServiceKey, EgressRefusal>;
    /** The SNAT port range owners and egress IPs that this host's rules cover, as the strings whose hashes it gossips. */
    readonly ackedTexts: readonly string[];
  };
  readonly addresses: readonly Ip[];
  readonly ipsByNamespace?: PortBlockInputs['ipsByNamespace'];
  /** Whether Services of a namespace may use egress. Default: all may. */
  readonly isAllowed?: (namespace: string) => boolean;
  readonly isOnVipNetwork?: (ip: Ip) => boolean;
  readonly ownAddresses: HostView['ownAddresses'];
};

/** Returns a function that lists the egress state of each node with pods of a Service. Undefined for a Service without egress. */
export function egressOf(inputs: EgressStatusInputs): (service: Service) => ServiceEgress | undefined {
  const { compat, slices, members, thisHost, addresses } = inputs;
  // Pods per Service and node. Computed lazily: most clusters have no egress Service, but may have thousands of others.
  let counts: ReadonlyMap<ServiceKey, ReadonlyMap<string, number>> | undefined;
  const hosts = new Map(Iterator.from(members).map((member) => [member.meta.node, member]));
  const textsOf = ackTextsByVip(addresses, inputs.ipsByNamespace);
  /** Whether a host has set up egress for all of the Service's VIPs. Until then, a missing error does not mean that egress works. */
  const hasSetUpEgress = ({ ingress }: Service, hasAcked: (text: string) => boolean): boolean => {
    const serviceVips = addresses.filter((address) => ingress.some(({ ip }) => ip === address));
    return serviceVips.length > 0 && serviceVips.every((ip) => textsOf(ip).some(hasAcked));
  };
  const reasonOn = (node: string, service: Service): NodeReason => {
    const { key, namespace, hasSelector } = service;
    if (inputs.isAllowed?.(namespace) === false) return { reason: egressReason({ why: 'not-allowed' }) };
    if (firstVipsOf(service).some((ip) => inputs.isOnVipNetwork?.(ip)))
      return { reason: egressReason({ why: 'vip-network' }) };
    if (node === thisHost.node) {
      if (!thisHost.isEnabled) return { reason: NOT_ENABLED };
      const refusal = thisHost.refused.get(key);
      if (refusal !== undefined) return { reason: egressReason(refusal) };
      return hasSetUpEgress(service, (text) => thisHost.ackedTexts.includes(text)) ? {} : NOT_SET_UP;
    }
    const host = hosts.get(node);
    if (host === undefined) return { reason: 'lbd is not running there' };
    const egressState = egressStateOf(host.meta.facts);
    if (egressState === undefined) return { reason: NOT_ENABLED };
    if (hasSelector !== true) return { reason: egressReason({ why: 'no-selector' }) };
    const isRefused = egressState.refuses(key);
    if (isRefused === undefined)
      return { reason: `run "lbctl explain ${key}" there to check`, isUnknown: true };
    if (isRefused) return { reason: `run "lbctl explain ${key}" there for the reason` };
    return hasSetUpEgress(service, egressState.hasAcked) ? {} : NOT_SET_UP;
  };
  return (service) => {
    if (!requestedEgress(service, compat) || hasHostAddress(service, inputs.ownAddresses)) return undefined;
    counts ??= podCounts(slices);
    const nodes = [...(counts.get(service.key) ?? [])].sort(([left], [right]) => (left < right ? -1 : 1));
    return { nodes: nodes.map(([node, pods]) => ({ node, pods, ...reasonOn(node, service) })) };
  };
}

/** Why the pods on a node do not use the egress IP. Empty if they do. */
type NodeReason = Pick<ServiceEgress['nodes'][number], 'reason' | 'isUnknown'>;

const NOT_SET_UP: NodeReason = { reason: 'its lbd has not set up egress yet' };
const NOT_ENABLED = '[egress] is not enabled there';

/** The Service's first VIP of each family, which is its egress IP. */
function firstVipsOf({ ingress }: Service): readonly Ip[] {
  const ips = ingress.flatMap(({ ip }) => (ip as Ip | undefined) ?? []);
  return ips.filter((ip) => ip === ips.find((other) => other.includes(':') === ip.includes(':')));
}

function podCounts(slices: Iterable<EndpointSlice>): ReadonlyMap<ServiceKey, ReadonlyMap<string, number>> {
  const counts = new Map<ServiceKey, Map<string, number>>();
  for (const { service, endpoints } of slices) {
    if (service === undefined) continue;
    const ofService = counts.get(service) ?? new Map<string, number>();
    counts.set(service, ofService);
    for (const { node, count = 1 } of endpoints)
      if (node !== undefined) ofService.set(node, (ofService.get(node) ?? 0) + count);
  }
  return counts;
}

/** The Service's status condition `lbd.io/Egress`. Null if the Service does not use egress or has no pods. */
export function egressCondition(service: Service, egress: ServiceEgress | undefined): EgressCondition | null {
  if (egress === undefined || egress.nodes.length === 0) return null;
  const others = egress.nodes.filter(({ reason }) => reason !== undefined);
  if (others.length === 0) {
    const message = `All pods use the egress IP ${firstVipsOf(service).join(', ')}`;
    return { status: 'True', reason: 'ServiceAddress', message };
  }
  const certain = others.filter(({ isUnknown }) => isUnknown !== true);
  const formatNodes = (nodes: ServiceEgress['nodes']): string =>
    nodes.map(({ node, reason }) => `${node} (${reason})`).join(', ');
  return certain.length === 0
    ? {
        status: 'Unknown',
        reason: 'ManyServices',
        message: `Pods may not be using the egress IP on ${formatNodes(others)}`,
      }
    : {
        status: 'False',
        reason: 'OtherAddress',
        message: `Pods do not use the egress IP on ${formatNodes(certain)}`,
      };
}

export function egressProblems(egress: {
  readonly refused: ReadonlyMap<ServiceKey, EgressRefusal>;
  readonly portShortages: readonly PortShortage[];
  readonly cannotVerifyPods: boolean;
  readonly blockedOwners: readonly string[];
}): readonly Problem[] {
  const { refused, portShortages, cannotVerifyPods, blockedOwners } = egress;
  return [
    ...(cannotVerifyPods ? [problem('egress-unverified', {})] : []),
    ...problemList(blockedOwners, (host) => problem('egress-blocked', { host })),
    ...problemList([...refused], ([service, refusal]) =>
      problem('egress', { variant: 'refused', service, reason: egressReason(refusal) }),
    ),
    ...problemList(portShortages, ({ service, ...use }) =>
      problem('egress', { variant: 'ports', service, reason: shortageText(use) }),
    ),
  ];
}

/** A Service whose pods have almost used up this host's source ports to one server. */
export type PortShortage = { readonly service: ServiceKey; readonly portLimit: number } & Pick<
  VipPortUsage,
  'peak' | 'server'
>;

export function shortageText({ peak, server, portLimit }: Omit<PortShortage, 'service'>): string {
  return `have ${peak} connections to one port of ${server}, and the limit is ${portLimit}`;
}
