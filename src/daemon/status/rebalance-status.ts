/** What `lbctl rebalance` reports: the VIPs that moved, those that are still to move, and those that stay. Pure. */

import * as z from 'zod/mini';
import type { Ownership } from '../../election/ownership/ownership.ts';
import type { Ip } from '../../lib/ip.ts';
import { conditionText, objectionText } from '../../placement/ineligibility-messages.ts';
import { ROWS } from '../../placement/ranked-host.ts';
import { refusalOfFailback } from '../../placement/routed/route-gate.ts';
import type { RebalanceResult } from '../messages/rebalance-document.ts';
import { refusalText } from '../plan/routed-reasons.ts';
import { constraintsOf } from '../plan/routed-vips.ts';
import { routedVipsOf, type VipPlan } from '../plan/vip-plan.ts';

/** The most pairs of host and reason that are listed. */
const MAX_KEPT_GROUPS = 10;
const NOT_HANDED_OVER = 'the hand-over did not take place; see "lbctl explain"';

/** The conditions that make a host rank below others, whatever its hash. `kept` has the doubts. */
const HANDICAPS = ROWS.flatMap(({ name, tier, breaksTies }) => ((tier ?? breaksTies) ? name : []));

/** One host's part of a rebalance: the VIPs that it had or got, and those that it should get. */
export const HOST_REBALANCE = z.object({
  moving: z.int(),
  moved: z.array(z.object({ ip: z.string(), from: z.string(), to: z.optional(z.string()) })),
  kept: z.array(z.object({ ip: z.string(), host: z.string(), reason: z.optional(z.string()) })),
  passedOver: z.optional(z.object({ host: z.string(), reason: z.string() })),
});
export type HostRebalance = z.infer<typeof HOST_REBALANCE>;

/** The owner of each layer 2 VIP, and the routed VIPs that this host serves. */
export type VipLocations = {
  readonly owners: ReadonlyMap<Ip, string | undefined>;
  readonly routed: ReadonlySet<Ip>;
};

export function locationsOf(ownership: Ownership, plan: VipPlan | undefined): VipLocations {
  const { vipStates, ownClaims } = ownership.inspect();
  const routed = plan === undefined ? [] : routedVipsOf(plan);
  return {
    owners: new Map(vipStates.keys().map((ip) => [ip, ownClaims.claims.get(ip)?.owner])),
    routed: new Set(
      routed.flatMap(({ ip, placement, isLeaving }) => (placement === 'here' && !isLeaving ? ip : [])),
    ),
  };
}

/** The number of routed VIPs that have begun to leave this host, and wait for their successor's route. */
export function leavingCountOf(plan: VipPlan | undefined, before: VipLocations): number {
  const routed = plan === undefined ? [] : routedVipsOf(plan);
  return routed.filter(
    ({ ip, placement, isLeaving }) => placement === 'here' && isLeaving && before.routed.has(ip),
  ).length;
}

export function hostRebalanceOf(
  ownership: Ownership,
  plan: VipPlan | undefined,
  before: VipLocations,
): HostRebalance {
  const state = ownership.inspect();
  const { eligibility, name: self } = state;
  const result: HostRebalance = { moving: leavingCountOf(plan, before), moved: [], kept: [] };
  for (const [ip, { vip }] of state.vipStates) {
    const [from, owner] = [before.owners.get(ip), state.ownClaims.claims.get(ip)?.owner];
    if (owner === undefined) continue;
    if (from !== undefined && from !== owner && (from === self || owner === self))
      result.moved.push({ ip, from, to: owner });
    const handicap = HANDICAPS.find(
      (name) => eligibility.has(name, self, vip) && !eligibility.has(name, owner, vip),
    );
    if (handicap !== undefined)
      result.passedOver ??= {
        host: self,
        reason: conditionText(handicap, vip, eligibility.nodeFaultOf(self)),
      };
    if (state.outgoing.moveOf(ip) !== undefined) {
      result.moving += 1;
      continue;
    }
    // A host in doubt ranks last, but the operator still wants to know why it gets nothing.
    const host = owner !== self && eligibility.doubtOf(self, vip) ? self : eligibility.standby(vip);
    if (host === undefined || owner === host || (owner !== self && host !== self)) continue;
    const objection = eligibility.objectionTo(owner, host, vip);
    const reason = objection && objectionText(objection, vip, eligibility.nodeFaultOf(host));
    if (reason !== undefined || owner === self) result.kept.push({ ip, host, reason });
  }
  if (plan !== undefined)
    for (const { ip, placement } of routedVipsOf(plan)) {
      if (before.routed.has(ip) && placement !== 'here') result.moved.push({ ip, from: self });
      const vip = constraintsOf(ip, plan.wanted.addresses);
      const refusal = refusalOfFailback(vip, plan.hosts);
      if (refusal)
        result.kept.push({ ip, host: refusal.host.name, reason: refusalText(refusal, vip, plan.hosts) });
    }
  return result;
}

/** Both hosts of a hand-over report it, and one of them may have finished before the other knew the outcome. */
export function mergeRebalances(hosts: readonly HostRebalance[]): Omit<RebalanceResult, 'skipped'> {
  const moved = new Map(hosts.flatMap(({ moved }) => moved).map((move) => [`${move.ip} ${move.from}`, move]));
  const arrivals = new Set(moved.values().map(({ ip, to }) => `${ip} ${to}`));
  const kept = new Map<string, HostRebalance['kept'][number]>();
  for (const entry of hosts.flatMap(({ kept }) => kept)) {
    const key = `${entry.ip} ${entry.host}`;
    if (!arrivals.has(key) && kept.get(key)?.reason === undefined) kept.set(key, entry);
  }
  const groups = Map.groupBy(kept.values(), ({ host, reason }) => `${host} ${reason}`).values();
  const counted = groups.flatMap((group) =>
    group.slice(0, 1).map(({ host, reason = NOT_HANDED_OVER }) => ({ host, reason, count: group.length })),
  );
  return {
    moved: [...moved.values()],
    moving: hosts.reduce((sum, { moving }) => sum + moving, 0),
    kept: [...counted].sort((left, right) => right.count - left.count).slice(0, MAX_KEPT_GROUPS),
    passedOver: hosts.flatMap(({ passedOver }) => passedOver ?? []),
  };
}
