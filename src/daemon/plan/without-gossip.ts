import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';
import type { ConditionName } from '../../placement/conditions.ts';
import { traitsOf } from '../../placement/node-rules.ts';
import { exclusionOf, rankedHostOf } from '../../placement/ranked-host.ts';
import { couldServeHere } from '../../placement/routed/route-departure.ts';
import type { VipConstraints } from '../../placement/types.ts';
import { unservedStatus } from '../messages/unserved-status.ts';
import { whyNotHere } from './routed-reasons.ts';
import { constraintsOf, type RoutedInputs } from './routed-vips.ts';

/**
 * Splits layer 2 VIPs into served and unserved on a host without gossip. An `externalTrafficPolicy: Local` VIP without an endpoint
 * here is unserved, for example. An unhealthy Node still serves its VIPs, because no other host would take them. Pure.
 */
export function splitWithoutGossip(
  desired: readonly DesiredAddress[],
  inputs: Pick<RoutedInputs, 'hosts' | 'wanted' | 'unready' | 'isHeld' | 'delaysWithdrawal'>,
): { readonly local: readonly DesiredAddress[]; readonly unserved: readonly AddressStatus[] } {
  const { self, rules } = inputs.hosts.snapshot;
  const { isExcluded: _ignored, ...traits } = traitsOf(rules, self.node);
  const thisHost = rankedHostOf(self, { ...rules, traits: new Map([[self.node, traits]]) });
  const isKept = (target: VipConstraints, ineligibility: ConditionName | undefined): boolean =>
    target.choice !== undefined &&
    inputs.delaysWithdrawal?.(target.ip, {
      ineligibility: ineligibility === 'not-selected' ? ineligibility : undefined,
      isHeld: inputs.isHeld?.(target.ip) === true && couldServeHere(target, inputs.hosts),
      awaitsSuccessor: rules.labels === undefined,
      preferredHostCount: 0,
    }) === true;
  const local: DesiredAddress[] = [];
  const unserved: AddressStatus[] = [];
  for (const address of desired) {
    const target = constraintsOf(address.ip, inputs.wanted);
    const ineligibility = exclusionOf(target, thisHost);
    if (isKept(target, ineligibility) || ineligibility === undefined) local.push(address);
    else unserved.push(unservedStatus(address, whyNotHere(ineligibility, target, inputs)));
  }
  return { local, unserved };
}
