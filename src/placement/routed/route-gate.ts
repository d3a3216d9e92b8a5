/** Applies the gate (`move-gate.ts`) at both ends of a routed VIP's move: before a host adds the VIP, and before one gives it up. Pure. */

import type { ConditionName } from '../conditions.ts';
import { UNKNOWN_HOST_FACTS } from '../facts/health.ts';
import { isSound, isWorseThanProven, objectionTo } from '../move-gate.ts';
import { hasPreferences } from '../node-choice.ts';
import { has } from '../ranked-host.ts';
import type { HostState, VipConstraints } from '../types.ts';
import type { EligibleHosts } from './eligible-hosts.ts';

/** The host to which a routed VIP does not move, and why. */
export type Refusal = { readonly host: HostState; readonly objection: ConditionName };

/** Why this host keeps a VIP that works here, although it ranks below other hosts. */
export function refusalOfTargets(
  ineligibility: ConditionName,
  vip: VipConstraints,
  hosts: EligibleHosts,
): Refusal | undefined {
  if (ineligibility === 'unhealthy-node') {
    const isHealthy = (host: HostState) => !hosts.rankedHostOf(host).nodeTraits.isUnhealthy;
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

/** Why this host leaves the VIP to another one that serves it or is about to, and on which it is less likely to fail. */
export function objectionToJoining(vip: VipConstraints, hosts: EligibleHosts): ConditionName | undefined {
  const { self } = hosts.snapshot;
  const isSafer = (host: HostState) =>
    isSound(vip, hosts.rankedHostOf(host)) ||
    (failsTest(vip, hosts, self) &&
      !failsTest(vip, hosts, host) &&
      hosts.rankOf(host, vip) < hosts.rankOf(self, vip));
  const isBetter = (host: HostState) =>
    host.facts !== UNKNOWN_HOST_FACTS && isSafer(host) && hosts.canReplace(host, self, vip);
  return hosts.memoize(vip, 'joining objection', () => {
    const ranked = hosts.rankedHostOf(self);
    if (isSound(vip, ranked) && !isWorseThanProven(vip, ranked)) return undefined;
    const better = hosts.servingHosts(vip).filter(isBetter);
    return better.flatMap((host) => objectionToMove(vip, hosts, host, self) ?? [])[0];
  });
}

function objectionToMove(
  vip: VipConstraints,
  hosts: EligibleHosts,
  from: HostState,
  to: HostState,
): ConditionName | undefined {
  return objectionTo(vip, hosts.rankedHostOf(from), hosts.rankedHostOf(to));
}

/** Whether the host's last forwarding test failed in a way that concerns the VIP. */
export function failsTest(vip: VipConstraints, hosts: EligibleHosts, host: HostState): boolean {
  const ranked = hosts.rankedHostOf(host);
  const lacksPods = has('pod-test-failed', vip, ranked) && !has('pods-are-isolated', vip, ranked);
  return lacksPods || has('proxy-test-failed', vip, ranked);
}

/** The other hosts that gossip that they serve the VIP, to as many routers as this one would. They may be draining. */
export function advertisingHosts(vip: VipConstraints, hosts: EligibleHosts): readonly HostState[] {
  const serves = (host: HostState) =>
    host.isUsable &&
    hosts.gossipsServing(host, vip) === true &&
    hosts.canReplace(host, hosts.snapshot.self, vip);
  return hosts.memoize(vip, 'advertising', () => hosts.candidates(vip).filter(serves));
}

/** The less preferred hosts that serve the VIP in place of this one. They keep it until this host confirms that it serves it. */
export function fallbackHosts(vip: VipConstraints, hosts: EligibleHosts): readonly HostState[] {
  const { self } = hosts.snapshot;
  const isFallback = (host: HostState) =>
    hosts.rankOf(host, vip) > hosts.rankOf(self, vip) &&
    hosts.baseIneligibilityOf(host, vip) === undefined &&
    // A host that reaches more peers than this one does with its sessions up keeps the VIP in any case.
    (self.facts.outage === 'no-router' || hosts.reachNeededBy(host, vip) <= hosts.reachNeededBy(self, vip));
  return hosts.memoize(vip, 'fallbacks', () => advertisingHosts(vip, hosts).filter(isFallback));
}
