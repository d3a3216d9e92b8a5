/** Decides whether a host may serve a VIP: nothing excludes it, and no other host displaces it. Pure; builds no text. */

import { CONDITIONS, type ConditionName, TIER } from './conditions.ts';
import { checkStateOf } from './facts/health.ts';
import { type Doubt, doubtOf, exclusionOf, type RankedHost, tierFor, tierReasonOf } from './ranked-host.ts';
import type { VipConstraints } from './types.ts';

/** A host's rank for one VIP, and in which of its two parts another host must be better to displace it. */
export type Standing = {
  readonly doubt: Doubt | undefined;
  readonly tier: number;
  readonly beatenBy: 'tier' | 'forwarding';
};

/** Why a live host may not serve the VIP; undefined if it may. `hasBetter`: whether any host `displaces()` one of that standing. */
export function ineligibilityOf(
  vip: VipConstraints,
  host: RankedHost,
  hasBetter: (standing: Standing) => boolean,
): ConditionName | undefined {
  const exclusion = exclusionOf(vip, host);
  if (exclusion !== undefined) return exclusion;
  const standing = standingOf(vip, host);
  if (standing.tier !== TIER.normal && hasBetter(standing)) return tierReasonOf(vip, host);
  return standing.doubt && hasBetter({ ...standing, beatenBy: 'forwarding' }) ? standing.doubt : undefined;
}

export function standingOf(vip: VipConstraints, host: RankedHost): Standing {
  return { doubt: doubtOf(vip, host), tier: tierFor(vip, host), beatenBy: 'tier' };
}

/** Whether a host of this standing must leave the VIP to the live host `other`. */
export function displaces(
  vip: VipConstraints,
  other: RankedHost,
  { doubt, tier, beatenBy }: Standing,
): boolean {
  if (!mayAcquire(vip, other, beatenBy === 'tier' ? tier : TIER.unproven)) return false;
  const advantage = severityOf(doubt, tier) - severityOf(doubtOf(vip, other), tierFor(vip, other));
  if (beatenBy === 'tier') return advantage >= 0;
  return (
    doubt !== undefined &&
    advantage > 0 &&
    !other.facts.isStopping &&
    CONDITIONS[doubt].doubt.isFree(other, vip)
  );
}

/** What ranks hosts before their tier does; lower is better. A damped host works, so it ranks above drained hosts. */
export function severityOf(doubt: Doubt | undefined, tier: number): number {
  return doubt === undefined ? Number(tier >= TIER.drained) : CONDITIONS[doubt].doubt.severity;
}

/** Whether a live host may acquire the VIP, and is in a better priority tier than `tierToBeat`. */
export function mayAcquire(
  vip: VipConstraints,
  host: RankedHost,
  tierToBeat: number = TIER.checkFailing,
): boolean {
  const { rule } = vip;
  if (exclusionOf(vip, host) !== undefined || tierFor(vip, host) >= tierToBeat) return false;
  return rule === undefined || checkStateOf(host.facts, rule.name) === 'able';
}
