/** Decides whether a host may serve a VIP. The election, the desired state and all messages use these rules. Pure; builds no text. */

import { type Doubt, doubtOf, isFreeOf } from './doubts.ts';
import { checkStateOf, isUnready } from './facts/health.ts';
import { type SilenceSubject, wasSilent } from './facts/silence.ts';
import { excludingSelector } from './node-choice.ts';
import type { HostState, NodeRules, RankedHost, VipConstraints } from './types.ts';

/** Why a host may not serve a VIP. If several reasons apply, the first one is reported. */
export type Ineligibility =
  /** The host has left, is dead, or has been reported as failed. */
  | 'gone'
  /** The host has no NIC that is up in the subnet of the layer 2 VIP, or does not reach its VIP network. */
  | 'no-subnet'
  /** The `hosts` list of the VIP's [[address]] omits the host. */
  | 'not-listed'
  /** `exclude_labelled_nodes` or `exclude_network_unavailable` is true, and applies to the host's Node. */
  | 'excluded'
  /** The host has no Node, or its Node does not match a selector of the pool or Service. */
  | 'not-selected'
  /** The Service has `externalTrafficPolicy: Local`, and the host's Node has no usable endpoint. */
  | 'no-endpoint'
  /** The host's kube-proxy is not ready for the Service, and that of another eligible host is. */
  | 'not-ready'
  /** The host is drained, and an undrained host is eligible. */
  | 'drained'
  /** The host has just booted and cannot forward traffic yet. Another eligible host can, possibly a drained one. */
  | 'booting'
  /** The host may be unable to forward the VIP's traffic (`doubts.ts`), and another eligible host is known to do better. */
  | 'not-forwarding'
  /** The host's Node is unhealthy (deleted, NotReady or excluded by label), while another eligible host has a healthy Node. */
  | 'yields'
  /** The VIP's health check fails on this host, and passes on another eligible host. */
  | 'check-fails'
  /** A host with preferred Node labels serves the routed VIP. Not used for layer 2 VIPs, where preference only ranks hosts. */
  | 'not-preferred';

/** Priority tiers, best first. A host serves a VIP only if no host in a better tier may. */
export const TIER = {
  normal: 0,
  /** The host's Node is deleted, not ready, or labelled out of load balancing. */
  unhealthyNode: 1,
  drained: 2,
  /** The host is booting, or recently did not answer ARP for the VIP. Even a drained host ranks higher. */
  unproven: 3,
  unprovenAndDrained: 4,
  /** kube-proxy's health check fails for the `Local` Service. Its rules may still work. */
  proxyUnready: 5,
  proxyUnreadyAndDrained: 6,
  /** Another member reaches more on the VIP's network. Clients on the host's own switch may still reach it. */
  unreachable: 7,
  /** The VIP's health check fails on the host. It cannot acquire the VIP, but keeps it until the check passes on another host. */
  checkFailing: 8,
} as const;

export type PriorityTier = (typeof TIER)[keyof typeof TIER];

/** The `Ineligibility` of a host in each priority tier, when a host in a better tier is eligible. */
const TIER_REASONS = [
  undefined,
  'yields',
  'drained',
  'booting',
  'drained',
  'not-ready',
  'drained',
  'no-subnet',
  'check-fails',
] as const;

/** A host's rank for one VIP, and in which of its two parts another host must be better to displace it. */
export type Standing = {
  readonly doubt: Doubt | undefined;
  readonly tier: PriorityTier;
  readonly beatenBy: 'tier' | 'forwarding';
};

/**
 * Why the host may not serve the VIP; undefined if it may. `isInSubnet` is always true for a routed VIP. `hasBetter`: whether any
 * host `displaces()` one of that standing.
 */
export function ineligibilityOf(
  host: HostState,
  vip: VipConstraints,
  rules: NodeRules,
  isInSubnet: boolean,
  hasBetter: (standing: Standing) => boolean,
): Ineligibility | undefined {
  if (!host.isUsable) return 'gone';
  if (!isInSubnet) return 'no-subnet';
  const rankedHost = rankedHostOf(host, rules);
  return ownIneligibilityOf(vip, rankedHost) ?? whyDisplaced(vip, rankedHost, hasBetter);
}

/** Why the host must leave the VIP to better hosts; undefined if there are none. */
export function whyDisplaced(
  vip: VipConstraints,
  host: RankedHost,
  hasBetter: (standing: Standing) => boolean,
): Ineligibility | undefined {
  const standing = standingOf(vip, host);
  if (standing.tier !== TIER.normal && hasBetter(standing)) return TIER_REASONS[standing.tier];
  return standing.doubt && hasBetter({ ...standing, beatenBy: 'forwarding' }) ? 'not-forwarding' : undefined;
}

export function standingOf(vip: VipConstraints, host: RankedHost): Standing {
  return { doubt: doubtOf(vip, host), tier: tierFor(vip, host), beatenBy: 'tier' };
}

/** Whether a host of this standing must leave the VIP to the live host `other`. */
export function displaces(
  vip: VipConstraints,
  other: RankedHost,
  { doubt, tier, beatenBy }: Standing,
): boolean {
  if (!mayAcquire(vip, other, beatenBy === 'tier' ? tier : TIER.unproven)) return false;
  const advantage = severityOf(doubt, tier) - severityOf(doubtOf(vip, other), tierFor(vip, other));
  if (beatenBy === 'tier') return advantage >= 0;
  return doubt !== undefined && advantage > 0 && !other.facts.isStopping && isFreeOf(doubt, vip, other);
}

const SEVERITY: Readonly<Record<Doubt, number>> = {
  'had-no-pods': 1,
  'had-no-proxy': 1,
  'no-network': 2,
  'no-pods': 3,
  'no-proxy': 3,
  'no-ip-forwarding': 3,
  'non-node': 4,
};

/** What ranks hosts before their tier does; lower is better. A damped host works, so it ranks above drained hosts. */
export function severityOf(doubt: Doubt | undefined, tier: PriorityTier): number {
  return doubt === undefined ? Number(tier >= TIER.drained) : SEVERITY[doubt];
}

/** Why an eligible host neither adds nor removes a routed VIP. Only that host knows the reason. Layer 2 VIPs use ARP probes instead. */
export type HoldReason =
  /** The VIP is in no pool. If hosts added it, anyone who can write a Service's status could blackhole any address. */
  | 'no-pool'
  /** The VIP is the address of a machine that this host depends on, such as its router. The allocator did not know about that machine. */
  | 'needed-here'
  /** This host does not know the other hosts' subnets yet. The VIP may be in one of them, which would make it a layer 2 VIP. */
  | 'too-early';

export function holdReasonOf(inputs: {
  readonly isPooled: boolean;
  readonly isProtectedHere: boolean;
  readonly knowsSubnets: boolean;
}): HoldReason | undefined {
  if (!inputs.isPooled) return 'no-pool';
  if (inputs.isProtectedHere) return 'needed-here';
  return inputs.knowsSubnets ? undefined : 'too-early';
}

export function rankedHostOf(host: Omit<HostState, 'isUsable'>, rules: NodeRules): RankedHost {
  const { name, node, isDrained, isBooting, facts, unreachableOn } = host;
  const isExcluded = rules.excludedNodes.has(node);
  const labels = rules.labels?.get(node);
  const lacksNetwork = rules.nodesWithoutNetwork?.has(node) === true;
  return {
    name,
    node,
    isDrained,
    isBooting,
    facts,
    unreachableOn,
    isExcluded,
    hasUnhealthyNode: rules.unhealthyNodes.has(node),
    isNotReady: rules.notReadyNodes?.has(node) === true,
    lacksNetwork,
    labels,
    tier: hostTierOf(host, rules),
  };
}

/** A host's priority tier for VIPs of Services. */
export function hostTierOf(
  { isDrained, isBooting, node }: Pick<HostState, 'isDrained' | 'isBooting' | 'node'>,
  { unhealthyNodes }: Pick<NodeRules, 'unhealthyNodes'>,
): PriorityTier {
  if (isBooting) return isDrained ? TIER.unprovenAndDrained : TIER.unproven;
  if (isDrained) return TIER.drained;
  return unhealthyNodes.has(node) ? TIER.unhealthyNode : TIER.normal;
}

/** A host's priority tier for one VIP. An [[address]] needs neither a Node nor kube-proxy. */
export function tierFor(vip: Partial<VipConstraints> & SilenceSubject, host: RankedHost): PriorityTier {
  if (failsCheck(vip, host)) return TIER.checkFailing;
  if (isUnreachable(vip, host)) return TIER.unreachable;
  if (isProxyUnready(vip, host)) return host.isDrained ? TIER.proxyUnreadyAndDrained : TIER.proxyUnready;
  if (wasSilent(host.facts, vip)) return host.isDrained ? TIER.unprovenAndDrained : TIER.unproven;
  if (vip.rule === undefined) return host.tier as PriorityTier;
  return host.isDrained ? TIER.drained : TIER.normal;
}

export function isUnreachable(
  { network }: Pick<VipConstraints, 'network'>,
  host: Pick<HostState, 'unreachableOn'>,
): boolean {
  return network !== undefined && host.unreachableOn?.includes(network.id) === true;
}

function isProxyUnready({ ip, nodes }: Partial<VipConstraints>, { node, facts }: RankedHost): boolean {
  return ip !== undefined && nodes?.has(node) === true && isUnready(facts, ip);
}

/** Whether the VIP belongs to an [[address]] whose health check fails on the host. */
export function failsCheck({ rule }: Pick<VipConstraints, 'rule'>, host: Pick<HostState, 'facts'>): boolean {
  const state = rule && checkStateOf(host.facts, rule.name);
  return state === 'unable' || state === 'late';
}

/** Whether a live host may acquire the VIP, and is in a better priority tier than `tierToBeat`. */
export function mayAcquire(
  vip: VipConstraints,
  host: RankedHost,
  tierToBeat: PriorityTier = TIER.checkFailing,
): boolean {
  const { rule } = vip;
  if (ownIneligibilityOf(vip, host) !== undefined || tierFor(vip, host) >= tierToBeat) return false;
  return rule === undefined || checkStateOf(host.facts, rule.name) === 'able';
}

/** Why a live host may not serve the VIP, whatever the state of the other hosts. The election calls this for each host. */
export function ownIneligibilityOf(
  { nodes, rule, isSpread, choice }: VipConstraints,
  { name, node, facts, isExcluded, labels }: RankedHost,
): 'not-listed' | 'excluded' | 'not-selected' | 'no-endpoint' | undefined {
  if (rule !== undefined) return rule.allows(name) ? undefined : 'not-listed';
  if (isExcluded) return 'excluded';
  if (isSpread && nodes?.size !== 0 && facts.ownsForNodes) return undefined;
  if (excludingSelector(choice, labels) !== undefined) return 'not-selected';
  return nodes === undefined || nodes.has(node) ? undefined : 'no-endpoint';
}
