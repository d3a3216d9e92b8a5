/**
 * Decides whether this host serves a routed VIP. Pure; builds no text, and starts no timer or test.
 *
 * Routers use a route as soon as they get it, and each change of the next hops can reset connections. So a host withdraws a route
 * that it serves only if something forces that, or a better host already advertises it. The gate (`move-gate.ts`) applies at both
 * ends of a move: before a host adds the VIP, and before one gives it up.
 */

import { UNKNOWN_HOST_FACTS } from '../facts/health.ts';
import { confirmsServing } from '../facts/routes.ts';
import { failsCheck, holdReasonOf, type Ineligibility, ownIneligibilityOf } from '../ineligibility.ts';
import { isSound, isTestBlocked, MAX_TEST_WAIT_MS, type Objection, objectionTo } from '../move-gate.ts';
import { excludingSelector, hasPreferences } from '../node-choice.ts';
import type { HostState, VipConstraints, WithdrawalInputs } from '../types.ts';
import type { EligibleHosts } from './eligible-hosts.ts';

export type RouteSituation = {
  readonly vip: VipConstraints;
  readonly hosts: EligibleHosts;
  readonly hasGossip: boolean;
  readonly areEndpointsKnown: boolean;
  /** Whether lbd knows that the VIP is in no other host's subnet. */
  readonly isModeKnown: boolean;
  readonly isPooled: boolean;
  readonly isProtectedHere: boolean;
  /** Whether this host has the VIP, and has not withdrawn its route. */
  readonly hasRoute: boolean;
  /** This host's previous decision. Undefined for a new VIP, and after lbd's start. */
  readonly previous: RouteDecision['kind'] | undefined;
  /** Whether this host gossips that it serves the VIPs with these node selectors. */
  readonly confirmsSelectors: boolean;
  /** Whether the forwarding test or the delay has ended that the decision would otherwise wait for. */
  readonly isWaitOver: boolean;
};

/** The host to which a routed VIP does not move, and why. */
export type Refusal = { readonly host: HostState; readonly objection: Objection };

export type RouteDecision =
  /** This host serves the VIP. `awaitsBetterHost`: only until such a host has its BGP sessions or its lbd back. */
  | { readonly kind: 'eligible'; readonly awaitsBetterHost: boolean }
  /** It serves a VIP with preferred nodes that has just come to it. The gate applies until it has repeated its forwarding test. */
  | { readonly kind: 'on-trial'; readonly awaitsBetterHost: boolean; readonly maxTestWaitMs?: number }
  /** It keeps the VIP, because the hosts that rank higher do not pass the gate. */
  | { readonly kind: 'target-refused'; readonly refusal: Refusal }
  /** It gives the VIP up: once another host serves it, after the delay of a label change or failback, or now. */
  | { readonly kind: 'awaits-successor' | 'delayed' | 'ineligible'; readonly ineligibility: Ineligibility }
  /** It is eligible, but does not pass the gate. */
  | { readonly kind: 'refused'; readonly refusal: Refusal }
  /** It is eligible, and repeats its forwarding test before it adds the VIP. */
  | { readonly kind: 'testing'; readonly maxTestWaitMs: number }
  /** It leaves the VIP to others, because its BGP sessions are down, or because it does not know its own rank. */
  | { readonly kind: 'no-router' | 'preferred-serves' }
  /** An input is missing, so it neither adds nor removes the VIP (safety rule 10). */
  | { readonly kind: 'endpoints-unknown' | 'labels-unknown' | 'mode-unknown' }
  /** It may not add the VIP, but keeps it if it has it. */
  | { readonly kind: 'no-pool' | 'needed-here' | 'check-fails' };

export const PLACEMENTS = {
  eligible: 'here',
  'on-trial': 'here',
  'target-refused': 'here',
  'awaits-successor': 'here',
  delayed: 'here',
  ineligible: 'elsewhere',
  refused: 'elsewhere',
  testing: 'elsewhere',
  'no-router': 'elsewhere',
  'preferred-serves': 'elsewhere',
  'endpoints-unknown': 'unknown',
  'labels-unknown': 'unknown',
  'mode-unknown': 'unknown',
  'no-pool': 'kept',
  'needed-here': 'kept',
  'check-fails': 'kept',
} as const satisfies Record<RouteDecision['kind'], string>;

const UNTIL_TEST_ENDS = Number.POSITIVE_INFINITY;

export function decideRoute(situation: RouteSituation): RouteDecision {
  const { vip, hosts, hasRoute, isModeKnown, isPooled, isProtectedHere } = situation;
  const { self, rules } = hosts.snapshot;
  if (!situation.areEndpointsKnown) return { kind: 'endpoints-unknown' };
  const ineligibility = successorsIn(situation).ineligibilityHere(vip);
  if (ineligibility === 'not-selected' && rules.labels === undefined) return { kind: 'labels-unknown' };
  if (ineligibility !== undefined) return decideDeparture(ineligibility, situation);

  const awaitsBetterHost = hosts.awaitsBetterHost(vip);
  if (vip.rule !== undefined) {
    // A drained host adds the VIP only as a last resort. Just after its start it may not know the other hosts yet, so it waits.
    if (self.isDrained && !hasRoute && !isModeKnown) return { kind: 'mode-unknown' };
    // While no host passes the health check, the hosts that hold the VIP keep it.
    return failsCheck(vip, self) ? { kind: 'check-fails' } : { kind: 'eligible', awaitsBetterHost };
  }
  const holdReason = holdReasonOf({ isPooled, isProtectedHere, knowsSubnets: isModeKnown });
  if (holdReason === 'no-pool' || holdReason === 'needed-here') return { kind: holdReason };

  // The gate is for VIPs that come to this host. A flaw that it gets later moves nothing, unless it makes the host ineligible.
  const isEstablished = hasRoute && situation.previous === 'eligible' && situation.confirmsSelectors;
  const isGated = hasPreferences(vip.choice) && !isEstablished;
  const isFailback = isGated && fallbackHosts(vip, hosts).length > 0;
  const holdBack = (isFailback && holdBackFailback(situation)) || (isGated && holdBackJoining(situation));
  if (holdBack) return holdBack;
  if (holdReason === 'too-early') return { kind: 'mode-unknown' };
  if (!hasRoute && rules.labels === undefined && isServedByPreferred(vip, hosts))
    return { kind: 'preferred-serves' };
  if (!isGated || !(isFailback || isArriving(situation))) return { kind: 'eligible', awaitsBetterHost };
  // A standby that steps in at the same time shows up only later. So a flaw that no gate has judged yet keeps the trial open.
  if (!isFailback && !isSound(vip, hosts.rankedHostOf(self))) return { kind: 'on-trial', awaitsBetterHost };
  return situation.isWaitOver
    ? { kind: 'eligible', awaitsBetterHost }
    : { kind: 'on-trial', awaitsBetterHost, maxTestWaitMs: UNTIL_TEST_ENDS };
}

/** Whether the VIP comes to this host, or has just come. A new VIP does not count if the host serves others with the same selectors. */
function isArriving({ hasRoute, previous, confirmsSelectors }: RouteSituation): boolean {
  if (hasRoute || previous === 'eligible') return previous === 'on-trial';
  return previous !== undefined || !confirmsSelectors;
}

/** The hosts as this one counts them before it gives a VIP up. It hands nothing to a host whose lbd has just disappeared. */
function successorsIn({ hosts, hasRoute }: RouteSituation): EligibleHosts {
  return hasRoute ? hosts.withoutAbsent : hosts;
}

/** This host should not serve the VIP. Decides whether it keeps its route for now. */
function decideDeparture(ineligibility: Ineligibility, situation: RouteSituation): RouteDecision {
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

function causeOf(ineligibility: Ineligibility, hosts: EligibleHosts): WithdrawalInputs['ineligibility'] {
  const isDueToLabels = ineligibility === 'not-selected' || ineligibility === 'not-preferred';
  return isDueToLabels && !hosts.snapshot.self.isDrained ? ineligibility : 'reluctant';
}

function stillWorksHere({ vip, hosts, hasRoute }: RouteSituation): boolean {
  return hasRoute && couldServeHere(vip, hosts);
}

/** Whether this host could serve the VIP if node selectors were ignored. */
export function couldServeHere(vip: VipConstraints, hosts: EligibleHosts): boolean {
  return (
    ownIneligibilityOf({ ...vip, choice: undefined }, hosts.rankedHostOf(hosts.snapshot.self)) === undefined
  );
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

/** Why this host keeps a VIP that works here, although it ranks below other hosts. */
function refusalOfTargets(
  ineligibility: Ineligibility,
  vip: VipConstraints,
  hosts: EligibleHosts,
): Refusal | undefined {
  if (ineligibility === 'yields') {
    const isHealthy = (host: HostState) => !hosts.rankedHostOf(host).hasUnhealthyNode;
    return hosts.memoize(vip, 'yield refusal', () => refusalOfAll(vip, hosts, isHealthy));
  }
  const refusal = ineligibility === 'not-preferred' ? refusalOfFailback(vip, hosts) : undefined;
  return refusal?.host === hosts.snapshot.self ? undefined : refusal;
}

/** Why the VIP does not fail back from this host or to it; undefined if nothing is in the way. */
export function refusalOfFailback(vip: VipConstraints, hosts: EligibleHosts): Refusal | undefined {
  const { self } = hosts.snapshot;
  if (!hasPreferences(vip.choice)) return undefined;
  const isPreferred = (host: HostState) => hosts.rankOf(host, vip) < hosts.rankOf(self, vip);
  return hosts.memoize(vip, 'failback refusal', () => {
    const [objection] = fallbackHosts(vip, hosts).flatMap(
      (host) => objectionToMove(vip, hosts, host, self) ?? [],
    );
    return objection ? { host: self, objection } : refusalOfAll(vip, hosts, isPreferred);
  });
}

/** One of the refusals, if each eligible host that `isBetter` is worse than this one in some other way. */
function refusalOfAll(
  vip: VipConstraints,
  hosts: EligibleHosts,
  isBetter: (host: HostState) => boolean,
): Refusal | undefined {
  const targets = hosts.eligibleHosts(vip).filter(isBetter);
  const refusals = targets.flatMap((host) => {
    const objection = objectionToMove(vip, hosts, hosts.snapshot.self, host);
    return objection === undefined ? [] : { host, objection };
  });
  return refusals.length === targets.length ? refusals[0] : undefined;
}

/** Why this host leaves the VIP to another one that serves it or is about to, and on which nothing suggests that it would fail. */
function objectionToJoining(vip: VipConstraints, hosts: EligibleHosts): Objection | undefined {
  const { self } = hosts.snapshot;
  const isBetter = (host: HostState) =>
    host.facts !== UNKNOWN_HOST_FACTS &&
    isSound(vip, hosts.rankedHostOf(host)) &&
    hosts.canReplace(host, self, vip);
  return hosts.memoize(vip, 'joining objection', () => {
    const ranked = hosts.rankedHostOf(self);
    if (isSound(vip, ranked) && !isTestBlocked(vip, ranked)) return undefined;
    const better = hosts.servingHosts(vip).filter(isBetter);
    return better.flatMap((host) => objectionToMove(vip, hosts, host, self) ?? [])[0];
  });
}

function objectionToMove(
  vip: VipConstraints,
  hosts: EligibleHosts,
  from: HostState,
  to: HostState,
): Objection | undefined {
  return objectionTo(vip, hosts.rankedHostOf(from), hosts.rankedHostOf(to));
}

/** The other hosts that gossip that they serve the VIP, to as many routers as this one would. They may be draining. */
function advertisingHosts(vip: VipConstraints, hosts: EligibleHosts): readonly HostState[] {
  const serves = (host: HostState) =>
    host.isUsable &&
    hosts.gossipsServing(host, vip) === true &&
    hosts.canReplace(host, hosts.snapshot.self, vip);
  return hosts.memoize(vip, 'advertising', () => hosts.candidates(vip).filter(serves));
}

/** The less preferred hosts that serve the VIP in place of this one. They keep it until this host confirms that it serves it. */
function fallbackHosts(vip: VipConstraints, hosts: EligibleHosts): readonly HostState[] {
  const { self } = hosts.snapshot;
  const isFallback = (host: HostState) =>
    hosts.rankOf(host, vip) > hosts.rankOf(self, vip) &&
    hosts.baseIneligibilityOf(host, vip) === undefined &&
    // A host that reaches more peers than this one does with its sessions up keeps the VIP in any case.
    (self.facts.outage === 'no-router' || hosts.reachNeededBy(host, vip) <= hosts.reachNeededBy(self, vip));
  return hosts.memoize(vip, 'fallbacks', () => advertisingHosts(vip, hosts).filter(isFallback));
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

/** Whether another host gossips that it serves the VIP and matches its preferred node selectors. Needs no Node labels. */
function isServedByPreferred(vip: VipConstraints, hosts: EligibleHosts): boolean {
  const { choice } = vip;
  const serves = (host: HostState) =>
    host.isUsable &&
    choice?.preferred.some((_, rank) => confirmsServing(host.facts, choice, rank)) === true &&
    hosts.canReplace(host, hosts.snapshot.self, vip);
  return hosts.memoize(vip, 'preferred serves', () => hosts.candidates(vip).some(serves));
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
