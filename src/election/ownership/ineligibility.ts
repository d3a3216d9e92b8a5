import type { Ip } from '../../lib/ip.ts';
import type { Labels, LabelsByName } from '../../lib/label-selector.ts';
import type { HostRule, NodeChoice } from '../types.ts';
import { isUnready, stateOf, type Unready } from '../wire/member-tags.ts';
import { type SilenceSubject, wasSilent } from '../wire/silence-tags.ts';
import { excludingSelector } from './node-choice.ts';

/**
 * Whether a host may serve an address, and if not, the one reason. The election, the plan and every text ask here, for local
 * addresses and virtual ones, so what lbd says is what it does. Pure. It returns constants: a search among 1,000 hosts
 * costs no memory, and the words are made when somebody reads them (`ineligibility-messages.ts`).
 */

/** The gravest first. Only when all before it are gone, the next one counts. */
export type Obstacle =
  /** It left, is dead, or serves nothing now. */
  | 'gone'
  /** It has no NIC that is up in the subnet of a local address. */
  | 'no-subnet'
  /** The address is in an [[address]] whose `hosts` leaves it out. */
  | 'not-listed'
  /** Its Node has no network, or has the label that excludes it while `exclude_labelled_nodes` is true. */
  | 'excluded'
  /** Its Node does not match a label selector of the pool or Service, or it has no Node. */
  | 'not-selected'
  /** externalTrafficPolicy Local, and its Node has no usable endpoint. */
  | 'no-endpoint'
  /** kube-proxy there says that it is not ready for the Service. */
  | 'not-ready'
  /** Drained, and a host that is not may serve the address now. */
  | 'drained'
  /** It has booted and cannot forward traffic to pods yet, and a host that can, drained or not, may serve the address. */
  | 'booting'
  /** Its Node was deleted, does not work or has that label, and a host with a better one may serve the address. */
  | 'yields'
  /** The check of the address fails there, and passes on a host that may serve it. */
  | 'check-fails'
  /** A preferred host serves the routed VIP. In the election, preference only ranks the candidates. */
  | 'not-preferred';

/** Priority tiers, best first. A host serves a VIP only if no host in a better tier may. */
export const TIER = {
  normal: 0,
  /** Its Node is deleted, not ready, or labelled out of load balancing. */
  unhealthyNode: 1,
  drained: 2,
  /** It has booted and cannot forward traffic yet, or the layer 2 VIP was silent there. A drained host keeps its VIPs meanwhile. */
  unproven: 3,
  unprovenAndDrained: 4,
  /** The check of the [[address]] fails there. It acquires no VIP, but keeps its own until the check passes on another host. */
  checkFailing: 5,
} as const;

export type PriorityTier = (typeof TIER)[keyof typeof TIER];

/** By tier: why a host leaves a VIP to a host in a better tier. */
const TIER_REASONS = [undefined, 'yields', 'drained', 'booting', 'drained', 'check-fails'] as const;

export type HostFacts = {
  readonly name: string;
  readonly node: string;
  readonly isUsable: boolean;
  /** For routed VIPs: its lbd is gone or starting, and routers still have its routes. It counts as usable, with its last tags. */
  readonly isAbsent?: boolean;
  /** Why it is not, in words. */
  readonly whyGone?: string;
  readonly isDrained: boolean;
  /** It is drained only because its lbd is stopping. */
  readonly isStopping?: boolean;
  readonly isBooting: boolean;
  readonly unready: Unready;
};

export type AddressFacts = {
  readonly ip: Ip;
  readonly hash: number;
  /** Nodes with a usable endpoint; undefined: any node will do. */
  readonly nodes: ReadonlySet<string> | undefined;
  /** A host that is not a node may forward its connections to the nodes that `nodes` and `choice` allow. */
  readonly isSpread?: boolean | undefined;
  /** For an address of [[address]]: decides instead of Nodes and endpoints. */
  readonly rule?: HostRule | undefined;
  readonly choice?: NodeChoice | undefined;
};

/** A host that lives, as the choice among hosts needs it. `reluctance`: for addresses of Services. */
export type Contender = Pick<HostFacts, 'name' | 'node' | 'isDrained' | 'unready'> & {
  readonly isExcluded: boolean;
  /** Undefined when it has no Node, or lbd does not know the Nodes. */
  readonly labels: Labels | undefined;
  readonly reluctance: PriorityTier;
};

export type NodeRules = {
  readonly excludedNodes: ReadonlySet<string>;
  /** Nodes whose hosts leave their addresses to others, and why. */
  readonly yieldingNodes: ReadonlyMap<string, string>;
  /** Undefined while lbd does not know them. */
  readonly labels?: LabelsByName | undefined;
};

/** `isNear`: the host has a NIC in the subnet; true for a virtual address. `hasBetter`: a less reluctant host may serve it. */
export function obstacleOf(
  host: HostFacts,
  address: AddressFacts,
  rules: NodeRules,
  isNear: boolean,
  hasBetter: (than: PriorityTier) => boolean,
): Obstacle | undefined {
  if (!host.isUsable) return 'gone';
  if (!isNear) return 'no-subnet';
  const contender = contenderOf(host, rules);
  const obstacle = lastingObstacle(address, contender);
  if (obstacle !== undefined) return obstacle;
  const reluctance = reluctanceFor(address, contender);
  if (reluctance === TIER.normal || !hasBetter(reluctance)) return undefined;
  return TIER_REASONS[reluctance];
}

/**
 * Why a host without an obstacle leaves a virtual address as it is: it keeps the address if it has it, and adds none. Only that host
 * knows these reasons. Local addresses have none, because hosts probe for them.
 */
export type Hesitation =
  /** It is in no pool. Anybody who can write a status could otherwise make all hosts drop their traffic for any address. */
  | 'no-pool'
  /** The host itself talks to a machine at this address, such as its router. The allocator does not know that. */
  | 'needed-here'
  /** The host cannot tell yet whether the address is in a subnet of another host, and so local. */
  | 'too-early';

export function hesitationOf(known: {
  readonly isPooled: boolean;
  readonly isNeededHere: boolean;
  readonly knowsSubnets: boolean;
}): Hesitation | undefined {
  if (!known.isPooled) return 'no-pool';
  if (known.isNeededHere) return 'needed-here';
  return known.knowsSubnets ? undefined : 'too-early';
}

export function contenderOf(host: Omit<HostFacts, 'isUsable'>, rules: NodeRules): Contender {
  const { name, node, isDrained, unready } = host;
  const isExcluded = rules.excludedNodes.has(node);
  const labels = rules.labels?.get(node);
  return { name, node, isDrained, unready, isExcluded, labels, reluctance: reluctanceOf(host, rules) };
}

/** How reluctant a host is to serve addresses of Services. */
export function reluctanceOf(
  { isDrained, isBooting, node }: Pick<HostFacts, 'isDrained' | 'isBooting' | 'node'>,
  { yieldingNodes }: Pick<NodeRules, 'yieldingNodes'>,
): PriorityTier {
  if (isBooting) return isDrained ? TIER.unprovenAndDrained : TIER.unproven;
  if (isDrained) return TIER.drained;
  return yieldingNodes.has(node) ? TIER.unhealthyNode : TIER.normal;
}

/** The same for one address. An address of [[address]] needs neither a Node nor kube-proxy. */
export function reluctanceFor(
  address: Pick<AddressFacts, 'rule'> & SilenceSubject,
  host: Contender,
): PriorityTier {
  if (failsCheck(address, host)) return TIER.checkFailing;
  if (wasSilent(host.unready, address)) return host.isDrained ? TIER.unprovenAndDrained : TIER.unproven;
  if (address.rule === undefined) return host.reluctance;
  return host.isDrained ? TIER.drained : TIER.normal;
}

/** Whether it is an [[address]] whose check fails on the host. */
export function failsCheck({ rule }: Pick<AddressFacts, 'rule'>, host: Pick<HostFacts, 'unready'>): boolean {
  const state = rule && stateOf(host.unready, rule.hashes);
  return state === 'unable' || state === 'late';
}

/** Whether a living host may take the address, from another host or while nobody has it, and is less reluctant than `than`. */
export function mayTake(
  address: Omit<AddressFacts, 'ip'>,
  host: Contender,
  than: PriorityTier = TIER.checkFailing,
): boolean {
  const { rule } = address;
  if (lastingObstacle(address, host) !== undefined || reluctanceFor(address, host) >= than) return false;
  return rule === undefined || stateOf(host.unready, rule.hashes) === 'able';
}

/** What speaks against a living host, whatever other hosts there are. The election asks this for each candidate. */
export function lastingObstacle(
  { nodes, hash, rule, isSpread, choice }: Omit<AddressFacts, 'ip'>,
  { name, node, unready, isExcluded, labels }: Contender,
): 'not-listed' | 'excluded' | 'not-selected' | 'no-endpoint' | 'not-ready' | undefined {
  if (rule !== undefined) return rule.allows(name) ? undefined : 'not-listed';
  if (isExcluded) return 'excluded';
  if (isSpread && nodes?.size !== 0 && unready.ownsForNodes) return undefined;
  if (excludingSelector(choice, labels) !== undefined) return 'not-selected';
  if (nodes === undefined) return undefined;
  if (!nodes.has(node)) return 'no-endpoint';
  return isUnready(unready, hash) ? 'not-ready' : undefined;
}
