import {
  contenderOf,
  type Ineligibility,
  ownIneligibilityOf,
  type VipConstraints,
} from '../../election/ownership/ineligibility.ts';
import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';
import { unservedStatus } from '../messages/unserved-status.ts';
import { targetOf, type VirtualFacts, whyNotHere } from './routed-vips.ts';

/**
 * Splits layer 2 VIPs into served and unserved on a host without gossip. The host serves every VIP it can, even if its Node is
 * unhealthy, because no other host would. Unserved are, for example, `Local` VIPs without an endpoint here. Pure.
 */
export function splitLone(
  desired: readonly DesiredAddress[],
  facts: Pick<VirtualFacts, 'hosts' | 'wanted' | 'unready' | 'isHeld' | 'keeps'>,
): { readonly local: readonly DesiredAddress[]; readonly unserved: readonly AddressStatus[] } {
  const { self, rules } = facts.hosts.snapshot;
  const here = { ...contenderOf(self, rules), isExcluded: false };
  const keeps = (target: VipConstraints, obstacle: Ineligibility | undefined): boolean =>
    target.choice !== undefined &&
    facts.keeps?.(target.ip, {
      ineligibility: obstacle === 'not-selected' ? obstacle : undefined,
      isHeld: facts.isHeld?.(target.ip) === true && facts.hosts.couldServeHere(target),
      awaitsSuccessor: rules.labels === undefined,
      hasPreferredHost: false,
    }) === true;
  const local: DesiredAddress[] = [];
  const unserved: AddressStatus[] = [];
  for (const address of desired) {
    const target = targetOf(address.ip, facts.wanted);
    const obstacle = ownIneligibilityOf(target, here);
    if (keeps(target, obstacle) || obstacle === undefined) local.push(address);
    else unserved.push(unservedStatus(address, whyNotHere(obstacle, target, facts)));
  }
  return { local, unserved };
}
