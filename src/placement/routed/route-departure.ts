/**
 * Decides when a host gives up a routed VIP for which it is no longer eligible. Each change of the next hops can reset connections. So
 * it withdraws a route that works only if something forces that, or a better host already advertises it. Pure.
 */

import type { ConditionName } from '../conditions.ts';
import { confirmsServing } from '../facts/routes.ts';
import { excludingSelector } from '../node-choice.ts';
import { exclusionOf } from '../ranked-host.ts';
import type { HostState, VipConstraints, WithdrawalInputs } from '../types.ts';
import type { EligibleHosts } from './eligible-hosts.ts';
import { refusalOfTargets } from './route-gate.ts';
import type { RouteDecision, RouteSituation } from './route-types.ts';

/** The hosts as this one counts them before it gives a VIP up. It hands nothing to a host whose lbd has just disappeared. */
export function successorsIn({ hosts, hasRoute }: RouteSituation): EligibleHosts {
  return hasRoute ? hosts.withoutAbsent : hosts;
}

/** This host should not serve the VIP. Decides whether it keeps its route for now. */
export function decideDeparture(ineligibility: ConditionName, situation: RouteSituation): RouteDecision {
  const { vip, hasGossip, hasRoute, isWaitOver } = situation;
  const hosts = successorsIn(situation);
  const refusal = hasRoute ? refusalOfTargets(ineligibility, vip, hosts) : undefined;
  if (refusal !== undefined) return { kind: 'target-refused', refusal };
  if (vip.choice === undefined || !stillWorksHere(situation)) return { kind: 'ineligible', ineligibility };
  if (hasGossip && awaitsSuccessor(vip, hosts)) return { kind: 'awaits-successor', ineligibility };
  const isDelayed = causeOf(ineligibility, hosts) !== 'reluctant' && !isWaitOver;
  return { kind: isDelayed ? 'delayed' : 'ineligible', ineligibility };
}

/** What `DelayedWithdrawals` must know of a decision. Undefined if the VIP has no node selectors, or this host's rank is unknown. */
export function departureOf(
  decision: RouteDecision,
  situation: RouteSituation,
): WithdrawalInputs | undefined {
  const { vip } = situation;
  if (vip.choice === undefined || decision.kind === 'endpoints-unknown' || decision.kind === 'labels-unknown')
    return undefined;
  const hosts = successorsIn(situation);
  const ineligibility = 'ineligibility' in decision ? causeOf(decision.ineligibility, hosts) : undefined;
  return {
    ineligibility,
    isHeld: ineligibility !== undefined && stillWorksHere(situation),
    awaitsSuccessor: decision.kind === 'awaits-successor',
    preferredHostCount: preferredHostCountOf(vip, hosts),
  };
}

function causeOf(ineligibility: ConditionName, hosts: EligibleHosts): WithdrawalInputs['ineligibility'] {
  const isDueToLabels = ineligibility === 'not-selected' || ineligibility === 'not-preferred';
  return isDueToLabels && !hosts.snapshot.self.isDrained ? ineligibility : 'reluctant';
}

function stillWorksHere({ vip, hosts, hasRoute }: RouteSituation): boolean {
  return hasRoute && couldServeHere(vip, hosts);
}

/** Whether this host could serve the VIP if node selectors were ignored. */
export function couldServeHere(vip: VipConstraints, hosts: EligibleHosts): boolean {
  return exclusionOf({ ...vip, choice: undefined }, hosts.rankedHostOf(hosts.snapshot.self)) === undefined;
}

/** Whether other hosts match the VIP's node selectors, but none has confirmed by gossip that it serves the VIP. */
function awaitsSuccessor(vip: VipConstraints, hosts: EligibleHosts): boolean {
  return hosts.memoize(vip, 'awaited', () => {
    const { self, rules } = hosts.snapshot;
    const others = hosts.eligibleHosts(vip).filter((host) => host !== self);
    // Whether this node still matches the VIP's selectors. If not, the VIP moves even to a host without BGP peers, as configured.
    const isSelected = excludingSelector(vip.choice, rules.labels?.get(self.node)) === undefined;
    const servesVip = (host: HostState) =>
      (isSelected ? hosts.canReplace(host, self, vip) : hosts.reachOf(host, vip) !== 'down') &&
      ((hosts.confirmsSelectors(host, vip) && hosts.gossipsServing(host, vip) !== false) ||
        (vip.choice && confirmsServing(host.facts, vip.choice, 'unranked')));
    return others.length > 0 && !others.some(servesVip);
  });
}

function preferredHostCountOf(vip: VipConstraints, hosts: EligibleHosts): number {
  const { self, rules } = hosts.snapshot;
  const isPreferred = (host: HostState) =>
    !host.isDrained &&
    hosts.rankOf(host, vip) < hosts.rankOf(self, vip) &&
    excludingSelector(vip.choice, rules.labels?.get(host.node)) === undefined;
  const onAnyNode = { ...vip, nodes: undefined };
  return hosts.memoize(
    onAnyNode,
    'preferred count',
    () => hosts.candidates(onAnyNode).filter(isPreferred).length,
  );
}
