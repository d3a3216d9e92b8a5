/**
 * How doubts about a host's forwarding enter the ranking of hosts. They count before the priority tier, so a host in doubt is the last
 * to get a VIP. But it gives a VIP up only to a host of which lbd knows better. Pure.
 */

import { familyOf, type Ip } from '../lib/ip.ts';
import type { Facts } from './facts/facts.ts';
import { type ForwardingState, forwardingOf, isAboutPods, isDamped, lastTestOf } from './facts/forwarding.ts';
import type { HostRule } from './types.ts';

/** `no-network`: the Node is `NetworkUnavailable`, and no test has passed. `non-node`: the host has neither a Node nor a Service proxy. */
export type Doubt = Exclude<ForwardingState, 'proven'> | 'no-network' | 'non-node';

type Vip = {
  readonly ip: Ip;
  readonly nodes: ReadonlySet<string> | undefined;
  readonly clusterServices?: readonly string[] | undefined;
  readonly isSpread?: boolean | undefined;
  readonly rule?: HostRule | undefined;
};

type Host = {
  readonly facts: Facts;
  /** Undefined if the host has no Node. */
  readonly labels: unknown;
  readonly lacksNetwork: boolean;
};

/** Whether `doubtOf()` can find a doubt for any VIP. */
export function hasDoubts({ facts, lacksNetwork }: Host): boolean {
  const { isNonNode = false, forwardingV4 = 'proven', forwardingV6 = 'proven' } = facts;
  return isNonNode || lacksNetwork || forwardingV4 !== 'proven' || forwardingV6 !== 'proven';
}

/** Whether a host may have to send some of the VIP's traffic to pods on other nodes. */
export function usesPodNetwork({ rule, nodes, clusterServices }: Vip): boolean {
  return rule === undefined && (nodes === undefined || clusterServices !== undefined);
}

/** Why the host may be unable to forward the VIP's traffic. An `[[address]]` has its own health check. */
export function doubtOf(vip: Vip, host: Host, needsPodNetwork = usesPodNetwork(vip)): Doubt | undefined {
  if (vip.rule !== undefined || !hasDoubts(host)) return undefined;
  const { facts, lacksNetwork } = host;
  if (facts.isNonNode) return vip.isSpread ? undefined : 'non-node';
  const state = forwardingOf(facts, familyOf(vip.ip));
  if (state === 'proven') return undefined;
  if (state !== undefined && !isAboutPods(state)) return state;
  if (!needsPodNetwork || facts.selfContainedVips?.has(vip.ip)) return undefined;
  return state ?? (lacksNetwork && !hasAllPods(vip, facts) ? 'no-network' : undefined);
}

/** Whether a host that ranks higher is also known not to share the doubt. An unknown state alone moves no VIP. */
export function isFreeOf(doubt: Doubt, vip: Vip, { facts, labels }: Host): boolean {
  if (doubt === 'non-node') return labels !== undefined || facts.hasServiceProxy === true;
  if (doubt === 'no-network') return true;
  const state = forwardingOf(facts, familyOf(vip.ip));
  const passes = state === 'proven' || isDamped(state) || hasAllPods(vip, facts);
  return passes || (!isAboutPods(doubt) && facts.hasServiceProxy === true);
}

/** Whether an owner keeps a layer 2 VIP despite any doubt, because hosts with current rules would reject its traffic. Its rank stays. */
export function hasOnlyRulesFor({ ip }: Pick<Vip, 'ip'>, { facts }: Pick<Host, 'facts'>): boolean {
  return facts.vipsWithoutEndpoints?.has(ip) === true;
}

/** Such a host needs no pod network, and may have no way to prove one. */
function hasAllPods({ ip }: Vip, facts: Facts): boolean {
  return lastTestOf(facts, familyOf(ip)) === 'own-pods-suffice';
}
