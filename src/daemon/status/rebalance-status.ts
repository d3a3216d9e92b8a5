/** What `lbctl rebalance` reports: the VIPs that are still to move, and those that the gate keeps where they are. Pure. */

import type { Ownership } from '../../election/ownership/ownership.ts';
import { objectionText } from '../../placement/ineligibility-messages.ts';
import { refusalOfFailback } from '../../placement/routed/route-gate.ts';
import { refusalText } from '../plan/routed-reasons.ts';
import { constraintsOf } from '../plan/routed-vips.ts';
import { routedVipsOf, type VipPlan } from '../plan/vip-plan.ts';
import type { RebalanceStatus } from '../types.ts';

/** The most pairs of host and reason that are listed. */
const MAX_KEPT_GROUPS = 10;

/** Covers the VIPs that a rebalance on this host concerns: its own, and those that it should get. */
export function rebalanceStatusOf(ownership: Ownership, plan: VipPlan | undefined): RebalanceStatus {
  const state = ownership.inspect();
  const { eligibility, name: self } = state;
  const kept: { readonly host: string; readonly reason: string }[] = [];
  let moving = 0;
  for (const [ip, { vip, rebalanceUntil }] of state.vipStates) {
    const owner = state.ownClaims.claims.get(ip)?.owner;
    // A host in doubt ranks last, but its operator still wants to know why it gets nothing.
    const first = owner !== self && eligibility.doubtOf(self, vip) ? self : eligibility.standby(vip);
    if (owner === undefined || first === undefined || owner === first) continue;
    if (owner !== self && first !== self) continue;
    const objection = eligibility.objectionTo(owner, first, vip);
    // A host that requests a VIP may pass its next test.
    if (state.outgoing.moveOf(ip) !== undefined || rebalanceUntil !== undefined) moving += 1;
    if (objection !== undefined)
      kept.push({ host: first, reason: objectionText(objection, vip, eligibility.nodeFaultOf(first)) });
  }
  if (plan !== undefined)
    for (const { ip } of routedVipsOf(plan)) {
      const vip = constraintsOf(ip, plan.wanted.addresses);
      const refusal = refusalOfFailback(vip, plan.hosts);
      if (refusal) kept.push({ host: refusal.host.name, reason: refusalText(refusal, vip, plan.hosts) });
    }
  const groups = Map.groupBy(kept, ({ host, reason }) => `${host} ${reason}`).values();
  const counted = groups.flatMap((group) =>
    group.slice(0, 1).map((each) => ({ ...each, count: group.length })),
  );
  return { moving, kept: counted.take(MAX_KEPT_GROUPS).toArray() };
}
