/** Which hosts serve a routed VIP, for `lbctl explain`. Pure. */

import type { MemberView } from '../../election/explain.ts';
import type { MemberName, Wanted } from '../../election/types.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { Ip } from '../../lib/ip.ts';
import { failsCheck } from '../../placement/facts/health.ts';
import {
  hostConditionText,
  ineligibilityText,
  lastResortText,
} from '../../placement/ineligibility-messages.ts';
import { preferenceText } from '../../placement/node-choice.ts';
import {
  drainObstacle,
  MAX_NAMED_OBSTACLES,
  type Obstacle,
  obstaclesText,
} from '../../placement/obstacles.ts';
import type { EligibleHosts } from '../../placement/routed/eligible-hosts.ts';
import type { HostState, VipConstraints } from '../../placement/types.ts';
import { outageText } from '../plan/routed-reasons.ts';
import { constraintsOf } from '../plan/routed-vips.ts';

/** The part of a `VipPlan` that explains its routed VIPs. */
type RoutedPlan = {
  readonly hosts: EligibleHosts;
  readonly wanted: Pick<Wanted, 'addresses'>;
  readonly addresses: readonly DesiredRoutedVip[];
};

/**
 * Lists all hosts for `lbctl explain`, and whether each serves a routed VIP. Serving hosts come first. `whyIdle` says why no router
 * gets the route. `failure` says why this host cannot add the VIP.
 */
export function membersOfRoutedVip(
  ip: Ip,
  plan: RoutedPlan | undefined,
  whyIdle?: string,
  { failure, isHeld = false }: { readonly failure?: string | undefined; readonly isHeld?: boolean } = {},
): readonly MemberView[] {
  if (plan === undefined) return [];
  const target = constraintsOf(ip, plan.wanted.addresses);
  const { self, rules } = plan.hosts.snapshot;
  const plannedVip = plan.addresses.find((address) => address.ip === ip);
  // This host keeps the VIP if it has it, but would not add it. Other hosts do not know the reason.
  const isDeclined = plannedVip?.placement === 'unknown' || plannedVip?.placement === 'kept';
  const isKept = isDeclined && isHeld;
  const declineReason = (isDeclined && !isKept) || plannedVip?.heldBack ? plannedVip.reason : failure;
  const views = plan.hosts.ineligibilities(target).map(([host, ineligibility]): MemberView => {
    if (host === self && ineligibility !== undefined && plannedVip?.placement === 'here')
      return {
        name: host.name as MemberName,
        role: 'owner',
        rank: 0,
        reason: `it serves the VIP for now (${plannedVip.reason})`,
      };
    const name = host.name as MemberName;
    const why =
      ineligibility === undefined ? undefined : ineligibilityText(ineligibility, host, target, rules);
    const reason = why ?? (host === self ? declineReason : undefined);
    if (reason !== undefined) return { name, role: 'ineligible', rank: undefined, reason };
    const failing = failsCheck(target, host) && { isFailing: true as const };
    const idleReason = whyIdle ?? outageText(host, target, plan.hosts);
    if (idleReason !== undefined) return { name, role: 'candidate', rank: 0, reason: idleReason, ...failing };
    const priorityNote =
      isKept && host === self && !failing
        ? `it keeps the VIP, but would not add it now (${plannedVip.reason})`
        : lastResortText(host, target, rules)?.concat(whyStays(host, target, plan.hosts));
    // A host whose health check fails serves the VIP only if it already held it. For another host, lbd does not know whether it did.
    const serves =
      failing && host !== self ? 'it serves the VIP only if it already had it' : 'it serves the VIP';
    const remark = priorityNote ?? preferenceText(host, target, rules);
    return {
      name,
      role: 'owner',
      rank: 0,
      reason: remark === undefined ? serves : `${serves}: ${remark}`,
      ...failing,
    };
  });
  const ineligibleLast = ({ role }: MemberView) => Number(role === 'ineligible');
  return views.sort(
    (left, right) => ineligibleLast(left) - ineligibleLast(right) || (left.name < right.name ? -1 : 1),
  );
}

/** Names what keeps the VIP of a drained host away from each other host, as a suffix. Empty if one of them may take it. */
function whyStays(owner: HostState, vip: VipConstraints, hosts: EligibleHosts): string {
  // With many drained hosts, their own rows give the cause, and comparing each pair would be slow.
  if (!owner.isDrained || hosts.servingHosts(vip).length > MAX_NAMED_OBSTACLES) return '';
  const { self, others = [], rules } = hosts.snapshot;
  const obstacles: Obstacle[] = [];
  for (const host of [self, ...others]) {
    if (host === owner) continue;
    const condition = host.isUsable
      ? drainObstacle(vip, hosts.rankedHostOf(owner), hosts.rankedHostOf(host))
      : 'gone';
    if (condition === undefined && hosts.canReplace(host, owner, vip)) return '';
    const text = () =>
      condition === undefined
        ? (outageText(host, vip, hosts) ?? 'it advertises the route to fewer BGP peers')
        : hostConditionText(condition, host, vip, rules);
    obstacles.push({ name: host.name, condition, text });
  }
  return obstaclesText(obstacles);
}
