/**
 * Decides whether this host serves a routed VIP. Pure; builds no text, and starts no timer or test.
 *
 * A host that is not eligible gives the VIP up (`route-departure.ts`). For an eligible host, the VIP is in one of these states. The first
 * of its checks that has a decision wins, and without one the host serves the VIP: it is `eligible`.
 *
 *   state        the VIP                                            checks
 *   address      belongs to an [[address]]                          drained, health check
 *   established  prefers no nodes, or has passed its trial here     forbidden, uninformed
 *   resumed      was here at lbd's start, or is new beside others   forbidden, joining, uninformed
 *                with the same selectors
 *   arriving     comes to this host, or is on trial                 forbidden, joining, uninformed, flawed, test
 *   failback     is served by less preferred hosts                  forbidden, failback, joining, uninformed, test
 *   returned     has passed that test, and they still serve it      forbidden, failed test, uninformed
 *
 * Routers use a route as soon as they get it, so the gate (`route-gate.ts`) applies before a VIP comes. A flaw that an established host
 * gets later moves nothing, unless it makes the host ineligible.
 *
 * A host adds a VIP without waiting for a test in a failover. It also does if it already confirms the VIP's selectors, because the wait
 * would cancel that confirmation. A standby that has failed its last test does not step in beside a more preferred one that has not.
 */

import { failsCheck } from '../facts/health.ts';
import { confirmsServing } from '../facts/routes.ts';
import { isSound, MAX_TEST_WAIT_MS } from '../move-gate.ts';
import { hasPreferences } from '../node-choice.ts';
import { isFlawless } from '../ranked-host.ts';
import type { HostState, VipConstraints } from '../types.ts';
import type { EligibleHosts } from './eligible-hosts.ts';
import { decideDeparture, successorsIn } from './route-departure.ts';
import {
  advertisingHosts,
  failsTest,
  fallbackHosts,
  objectionToJoining,
  refusalOfFailback,
} from './route-gate.ts';
import type { RouteDecision, RouteSituation } from './route-types.ts';

const UNTIL_TEST_ENDS = Number.POSITIVE_INFINITY;

type Check = (situation: RouteSituation) => RouteDecision | undefined;

const CHECKS = {
  address: [holdBackDrained, keepDespiteCheck],
  established: [holdBackForbidden, holdBackUninformed],
  resumed: [holdBackForbidden, holdBackJoining, holdBackUninformed],
  arriving: [holdBackForbidden, holdBackJoining, holdBackUninformed, tryWhileFlawed, tryUntilTested],
  failback: [
    holdBackForbidden,
    holdBackFailback,
    holdBackJoining,
    holdBackUninformed,
    tryUntilTested,
    awaitStandbys,
  ],
  returned: [holdBackForbidden, holdBackFailedTest, holdBackUninformed, awaitStandbys],
} satisfies Record<string, readonly Check[]>;

export function decideRoute(situation: RouteSituation): RouteDecision {
  const { vip, hosts } = situation;
  if (!situation.areEndpointsKnown) return { kind: 'endpoints-unknown' };
  const ineligibility = successorsIn(situation).ineligibilityHere(vip);
  if (ineligibility === 'not-selected' && hosts.snapshot.rules.labels === undefined)
    return { kind: 'labels-unknown' };
  if (ineligibility !== undefined) return decideDeparture(ineligibility, situation);
  for (const check of CHECKS[stateOf(situation)]) {
    const decision = check(situation);
    if (decision !== undefined) return decision;
  }
  return { kind: 'eligible', awaitsBetterHost: hosts.awaitsBetterHost(vip) };
}

function stateOf({ vip, hosts, hasRoute, previous, confirmsSelectors }: RouteSituation): keyof typeof CHECKS {
  if (vip.rule !== undefined) return 'address';
  const hasPassed = previous === 'eligible' || previous === 'returned';
  const isSettled = hasRoute && hasPassed && confirmsSelectors;
  if (!hasPreferences(vip.choice) || (isSettled && previous === 'eligible')) return 'established';
  if (fallbackHosts(vip, hosts).length > 0) return isSettled ? 'returned' : 'failback';
  if (hasRoute || hasPassed) return previous === 'on-trial' ? 'arriving' : 'resumed';
  return previous === undefined && confirmsSelectors ? 'resumed' : 'arriving';
}

/** A drained host adds an [[address]] only as a last resort. Just after its start it may not know the other hosts yet, so it waits. */
function holdBackDrained({ hosts, hasRoute, isModeKnown }: RouteSituation): RouteDecision | undefined {
  return hosts.snapshot.self.isDrained && !hasRoute && !isModeKnown ? { kind: 'mode-unknown' } : undefined;
}

/** While no host passes the health check, the hosts that hold the VIP keep it. */
function keepDespiteCheck({ vip, hosts }: RouteSituation): RouteDecision | undefined {
  return failsCheck(vip, hosts.snapshot.self) ? { kind: 'check-fails' } : undefined;
}

/**
 * If hosts added a VIP that is in no pool, anyone who can write a Service's status could blackhole any address. And the allocator may
 * not know all machines that this host depends on, such as its router. Layer 2 VIPs use ARP probes instead.
 */
function holdBackForbidden({ isPooled, isProtectedHere }: RouteSituation): RouteDecision | undefined {
  if (!isPooled) return { kind: 'no-pool' };
  return isProtectedHere ? { kind: 'needed-here' } : undefined;
}

/** The VIP may be in a subnet of a host that is not known yet, and so be a layer 2 VIP. Without labels, this host's rank is unknown. */
function holdBackUninformed({
  vip,
  hosts,
  hasRoute,
  isModeKnown,
}: RouteSituation): RouteDecision | undefined {
  if (!isModeKnown) return { kind: 'mode-unknown' };
  const isRankUnknown = !hasRoute && hosts.snapshot.rules.labels === undefined;
  return isRankUnknown && isServedByPreferred(vip, hosts) ? { kind: 'preferred-serves' } : undefined;
}

/** Why this preferred host leaves the VIP to the standbys that serve it; undefined if it does not. */
function holdBackFailback({ vip, hosts, hasRoute }: RouteSituation): RouteDecision | undefined {
  const { self } = hosts.snapshot;
  const refusal = refusalOfFailback(vip, hosts);
  if (refusal?.host === self) return { kind: 'refused', refusal };
  // Through a short failure, a router may retain the route (graceful restart). A new session without the route would withdraw it.
  const isDown = hasRoute ? self.facts.outage === 'no-router' : hosts.reachOf(self, vip) === 'down';
  return isDown ? { kind: 'no-router' } : undefined;
}

/** The standby may have no flaw for any VIP, because the others with the same selectors follow this one. */
function holdBackFailedTest(situation: RouteSituation): RouteDecision | undefined {
  const { vip, hosts } = situation;
  if (!failsTest(vip, hosts, hosts.snapshot.self)) return undefined;
  const hasStandby = fallbackHosts(vip, hosts).some((host) => isFlawless(hosts.rankedHostOf(host)));
  return hasStandby ? holdBackFailback(situation) : undefined;
}

function awaitStandbys({ vip, hosts }: RouteSituation): RouteDecision {
  return { kind: 'returned', awaitsBetterHost: hosts.awaitsBetterHost(vip) };
}

/** Why this host does not add the VIP beside other hosts or in place of them; undefined if it does, or has the VIP already. */
function holdBackJoining(situation: RouteSituation): RouteDecision | undefined {
  const { vip, hosts, hasRoute, confirmsSelectors, isWaitOver } = situation;
  // Holding a new VIP back would tell the standbys that this host no longer serves the others with the same selectors.
  if (hasRoute || confirmsSelectors) return undefined;
  const objection = objectionToJoining(vip, hosts);
  if (objection !== undefined) return { kind: 'refused', refusal: { host: hosts.snapshot.self, objection } };
  const servers = advertisingHosts(vip, hosts);
  if (servers.length === 0 || isWaitOver) return undefined;
  const isForced = servers.every(({ isDrained }) => isDrained);
  return { kind: 'testing', maxTestWaitMs: isForced ? MAX_TEST_WAIT_MS : UNTIL_TEST_ENDS };
}

/** A standby that steps in at the same time shows up only later. So a flaw that no gate has judged yet keeps the trial open. */
function tryWhileFlawed({ vip, hosts }: RouteSituation): RouteDecision | undefined {
  if (isSound(vip, hosts.rankedHostOf(hosts.snapshot.self))) return undefined;
  return { kind: 'on-trial', awaitsBetterHost: hosts.awaitsBetterHost(vip) };
}

function tryUntilTested({ vip, hosts, isWaitOver }: RouteSituation): RouteDecision | undefined {
  if (isWaitOver) return undefined;
  return { kind: 'on-trial', awaitsBetterHost: hosts.awaitsBetterHost(vip), maxTestWaitMs: UNTIL_TEST_ENDS };
}

/** Whether another host gossips that it serves the VIP and matches its preferred node selectors. Needs no Node labels. */
function isServedByPreferred(vip: VipConstraints, hosts: EligibleHosts): boolean {
  const { choice } = vip;
  const serves = (host: HostState) =>
    host.isUsable &&
    choice?.preferred.some((_, rank) => confirmsServing(host.facts, choice, rank)) === true &&
    hosts.canReplace(host, hosts.snapshot.self, vip);
  return hosts.memoize(vip, 'preferred serves', () => hosts.candidates(vip).some(serves));
}
