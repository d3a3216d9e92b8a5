import type { Ip } from '../../lib/ip.ts';
import { summarizeNames } from '../../lib/text/list-names.ts';
import { problem } from '../messages/problems/problem.ts';
import { routedVipsOf, type VipPlan } from '../plan/vip-plan.ts';
import type { Problem } from '../types.ts';

/** The routed VIPs whose route no host advertises, for status, doctor and Events. The usual cause is a typo in a pool. */
export function unadvertisedIn(plan: VipPlan | undefined): VipPlan['addresses'] {
  return plan === undefined ? [] : routedVipsOf(plan).filter(({ isUnadvertised }) => isUnadvertised);
}

export function unadvertisedText(ips: readonly Ip[]): string {
  const [verb, route] = ips.length === 1 ? ['is', 'its route'] : ['are', 'their routes'];
  return (
    `${summarizeNames(new Set(ips))} ${verb} outside the hosts' subnets, and no BGP peer gets ${route}: correct the pool or [bgp], ` +
    'set layer2 = true in the pool to use ARP and NDP, or set [virtual] external_routing = true if you use a routing daemon or a static route'
  );
}

/** Reports all unadvertised routed VIPs as one problem, because they usually have one cause. */
export function unadvertisedProblems(plan: VipPlan | undefined): readonly Problem[] {
  const ips = unadvertisedIn(plan).map(({ ip }) => ip);
  return ips.length === 0 ? [] : [problem('not-advertised', { reason: unadvertisedText(ips) })];
}
