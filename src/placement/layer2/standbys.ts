/**
 * Chooses the host to which a live owner hands a layer 2 VIP over. A failover needs none of this: it takes `firstOf()`. Pure.
 *
 *   the owner                    hands the VIP to                                     function
 *   must give it up              the first host on which nothing suggests a failure   soundStandby
 *   boots, or is in doubt        the first host that is known to do better            provenStandby
 *   is cordoned                  the first uncordoned host that is no worse           cordonStandby
 *   should move it for any       the first host that passes the gate                  gatedStandby
 *   other reason
 */

import { type ConditionName, TIER } from '../conditions.ts';
import { hasOnlyRulesFor, isDamped } from '../facts/forwarding.ts';
import { displaces } from '../ineligibility.ts';
import { isDeadOn, isProven, isSound, isWorseThanProven, objectionTo } from '../move-gate.ts';
import { doubtOf, has, type RankedHost, tierFor, tierReasonOf } from '../ranked-host.ts';
import type { VipConstraints } from '../types.ts';
import { type Candidate, compareMerits, firstOf, type HostFilter, type Layer2Vip } from './ranking.ts';

export function soundStandby<Host extends Candidate>(
  vip: Layer2Vip<Host>,
  accepts?: HostFilter<Host>,
): Host | undefined {
  return firstOf(vip, (host) => accepts?.(host) !== false && isSoundAmongOthers(vip, host));
}

/** Whether nothing suggests that the VIP would fail on the host, not even a comparison with the other candidates. */
export function isSoundAmongOthers(vip: Layer2Vip, host: Candidate): boolean {
  if (!isSound(vip, host)) return false;
  const isBetter = (other: Candidate) => isProven(vip, other) && isSound(vip, other);
  return !isWorseThanProven(vip, host) || firstOf(vip, isBetter) === undefined;
}

/** `owner` is undefined if it is not live. Undefined if the owner is neither booting nor in doubt. */
export function provenStandby<Host extends Candidate>(
  vip: Layer2Vip<Host>,
  owner: Host | undefined,
  isOwnerBooting: boolean,
): Host | undefined {
  const isBooting = isOwnerBooting && vip.rule === undefined;
  const doubt = owner === undefined || hasOnlyRulesFor(vip, owner) ? undefined : doubtOf(vip, owner);
  if (!isBooting && doubt === undefined) return undefined;
  const standing = { doubt, tier: TIER.unproven };
  const isBetter = (host: Host) =>
    displaces(vip, host, { ...standing, beatenBy: 'forwarding' }) ||
    (isBooting &&
      !host.facts.hasFailedBootTest &&
      !host.facts.isStopping &&
      displaces(vip, host, { ...standing, beatenBy: 'tier' }));
  if (!isBooting && isDamped(doubt)) return gatedStandby(vip, owner, isBetter);
  return soundStandby(vip, isBetter) ?? firstOf(vip, isBetter);
}

/** The target must also keep the owner's connections, and rank no lower. Undefined if the VIP does not follow the owner's cordon. */
export function cordonStandby<Host extends Candidate>(vip: Layer2Vip<Host>, owner: Host): Host | undefined {
  if (!has('cordoned', vip, owner)) return undefined;
  return gatedStandby(vip, owner, (host) => cordonBarrier(vip, owner, host) === undefined);
}

/** A host with one of these conditions gets no VIP from a cordoned host. */
export const CORDON_BARRIERS: readonly ConditionName[] = [
  'stopping',
  'cordoned',
  'cordon-exempt',
  'facts-omitted',
];

/** Why the host is no target for the VIP of a cordoned owner, apart from exclusions and the gate. */
export function cordonBarrier(
  vip: VipConstraints,
  owner: RankedHost,
  host: RankedHost,
): ConditionName | undefined {
  const barrier = CORDON_BARRIERS.find((name) => has(name, vip, host)) ?? doubtOf(vip, host);
  if (barrier !== undefined || compareMerits(vip, host, owner) <= 0) return barrier;
  return (tierFor(vip, host) > tierFor(vip, owner) ? tierReasonOf(vip, host) : undefined) ?? 'not-preferred';
}

/**
 * Without `isBetter`, the result may be the owner itself. A blocked host with kube-proxy decides by a probe, and declines a VIP that no
 * probe can try. So it is offered the VIP only if no other host would get it.
 */
export function gatedStandby<Host extends Candidate>(
  vip: Layer2Vip<Host>,
  owner: Host | undefined,
  isBetter?: HostFilter<Host>,
): Host | undefined {
  if (owner === undefined) return firstOf(vip, isBetter);
  const isLeaving = isBetter !== undefined || isDeadOn(vip, owner);
  const choose = (mayProbe: boolean) => {
    const passes = (host: Host) =>
      isBetter?.(host) !== false &&
      !objectionTo(vip, owner, host, mayProbe && host.facts.kubeProxy !== undefined);
    return (isLeaving ? soundStandby(vip, passes) : undefined) ?? firstOf(vip, passes);
  };
  const first = choose(true);
  if (first === undefined || !has('test-blocked', vip, first)) return first;
  const tested = choose(false);
  return tested === undefined || tested.name === owner.name ? first : tested;
}
