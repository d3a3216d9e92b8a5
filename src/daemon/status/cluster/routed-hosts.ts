/** Names the hosts that serve each routed VIP in `status.json`, for `kubectl lbd explain`. */

import type { Ip } from '../../../lib/ip.ts';
import { eachInSteps, mapInSteps, type Steps } from '../../../lib/steps.ts';
import { outageText } from '../../plan/routed-reasons.ts';
import { constraintsOf } from '../../plan/routed-vips.ts';
import { routedVipsOf, type VipPlan } from '../../plan/vip-plan.ts';
import type { ClusterState, ClusterVip } from './types.ts';

const MAX_NAMED_HOSTS = 5;

type RoutedHosts = Pick<ClusterVip, 'hosts' | 'moreHosts'>;

export function* withRoutedHosts(state: ClusterState, plan: VipPlan | undefined): Steps<ClusterState> {
  if (plan?.hosts.snapshot.others === undefined || routedVipsOf(plan).length === 0) return state;
  const byIp = new Map<Ip, RoutedHosts>();
  yield* eachInSteps(routedVipsOf(plan), ({ ip, placement }) => {
    if (placement === 'here' || placement === 'elsewhere')
      byIp.set(ip, hostsOf(ip, placement === 'here', plan));
  });
  const vips = yield* mapInSteps(state.vips, (vip): ClusterVip => ({ ...vip, ...byIp.get(vip.ip) }));
  return { ...state, vips };
}

/** `isHere`: this host may keep a VIP for which it is ineligible, or hold back one for which it is eligible. */
function hostsOf(ip: Ip, isHere: boolean, { hosts, wanted }: VipPlan): RoutedHosts {
  const vip = constraintsOf(ip, wanted.addresses);
  const { self } = hosts.snapshot;
  return hosts.memoize(vip, `names ${isHere}`, () => {
    const names = [...hosts.servingHosts(vip).filter((host) => host !== self), ...(isHere ? [self] : [])]
      .filter((host) => outageText(host, vip, hosts) === undefined)
      .map(({ name }) => name)
      .sort();
    const moreHosts = names.length - MAX_NAMED_HOSTS;
    return { hosts: names.slice(0, MAX_NAMED_HOSTS), ...(moreHosts > 0 && { moreHosts }) };
  });
}

export function withoutHosts(vip: ClusterVip): ClusterVip {
  if (vip.hosts === undefined) return vip;
  const { hosts: _hosts, moreHosts: _moreHosts, ...rest } = vip;
  return rest;
}
