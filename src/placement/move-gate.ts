/**
 * The gate for moves that nothing forces: a cordon, a failback, `preempt`, `lbctl rebalance`, and a labelled or damped owner. Such a
 * VIP works, so it moves only to a host that has passed its test and is no worse than its owner (safety rule 15). The flaws are in
 * `conditions.ts`. Pure.
 */

import { familyOf } from '../lib/ip.ts';
import { CONDITIONS, type Condition, type ConditionName } from './conditions.ts';
import { forwardingOf, hasOnlyRulesFor, isDamped } from './facts/forwarding.ts';
import { doubtOf, flawsOf, has, type RankedHost, type Row } from './ranked-host.ts';
import type { VipConstraints } from './types.ts';

/** How long a forced move, such as a drain, waits for the target's forwarding test. */
export const MAX_TEST_WAIT_MS = 3_000;

/**
 * Why a move that nothing forces may not go from `owner` to `target`; undefined if it may. `isProbed`: the Service probe decides in place
 * of a blocked test. Omit it for a routed VIP, which must still be advertised by all hosts if they have the same firewall.
 */
export function objectionTo(
  vip: VipConstraints,
  owner: RankedHost,
  target: RankedHost,
  isProbed?: boolean,
): ConditionName | undefined {
  if (owner.name === target.name) return undefined;
  const [ofOwner, ofTarget] = [flawsOf(vip, owner), flawsOf(vip, target)];
  // A VIP that may be dead on its owner can go to a host that ranks low, but not to one on which it may be dead too.
  const isEscape = ofOwner.some((row) => row.flaw === 'forcing' && !includesFlaw(ofTarget, row));
  const blocks = (row: Row): boolean => {
    if (row.name === 'test-blocked' && (isProbed ?? includesFlaw(ofOwner, row))) return false;
    if (row.lacksProof && !isDeadOn(vip, owner)) return true;
    if (row.flaw === 'pinning' || (isEscape && row.flaw !== 'risky')) return false;
    return !includesFlaw(ofOwner, row);
  };
  return (ofOwner.find(({ flaw }) => flaw === 'pinning') ?? ofTarget.find(blocks))?.name;
}

/** Whether the VIP has nothing to lose by leaving this host. A failed test alone does not show that. */
export function isDeadOn(vip: VipConstraints, host: RankedHost): boolean {
  const doubt = doubtOf(vip, host);
  return doubt !== undefined && !isDamped(doubt) && !hasOnlyRulesFor(vip, host);
}

function includesFlaw(rows: readonly Row[], wanted: Row): boolean {
  return rows.some((row) => (row.flawGroup ?? row) === (wanted.flawGroup ?? wanted));
}

/** Whether the host's test has reached a pod on another node. A damped host passes too, unless it is blocked. */
export function isProven(vip: VipConstraints, host: RankedHost): boolean {
  const state = forwardingOf(host.facts, familyOf(vip.ip));
  return state === 'proven' || (isDamped(state) && !has('test-blocked', vip, host));
}

/** Whether nothing suggests that the VIP would fail on the host. A move that is forced, as by a drain, prefers such hosts. */
export function isSound(vip: VipConstraints, host: RankedHost): boolean {
  return !flawsOf(vip, host).some(({ flaw }) => flaw === 'forcing' || flaw === 'risky');
}

/** Whether the host has a flaw for which a forced move prefers a host that `isProven()`. */
export function isWorseThanProven(vip: VipConstraints, host: RankedHost): boolean {
  return flawsOf(vip, host).some(({ flaw }) => flaw === 'beside-proven');
}

/** Whether an owner must give the VIP up even to a worse host. */
export function isForcedBy(ineligibility: ConditionName | undefined): boolean {
  return ineligibility !== undefined && leavingOf(ineligibility) === undefined;
}

export function leavingOf(name: ConditionName): Condition['leaves'] {
  return (CONDITIONS[name] as Condition).leaves;
}
