import { contenderOf, lastingObstacle } from '../../election/ownership/obstacle.ts';
import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';
import { unservedStatus } from '../words/unserved-status.ts';
import { targetOf, type VirtualFacts, whyNotHere } from './virtual.ts';

/**
 * A host without gossip takes every local address that it can, whatever its Node is like: no other host would take it. Nobody
 * announces the others, such as those that follow their endpoints (externalTrafficPolicy Local) when it has none. Pure.
 */
export function splitLone(
  desired: readonly DesiredAddress[],
  facts: Pick<VirtualFacts, 'hosts' | 'wanted' | 'unready' | 'isHeld'>,
): { readonly local: readonly DesiredAddress[]; readonly unserved: readonly AddressStatus[] } {
  const { self, rules } = facts.hosts.facts;
  const here = { ...contenderOf(self, rules), isExcluded: false };
  const local: DesiredAddress[] = [];
  const unserved: AddressStatus[] = [];
  for (const address of desired) {
    const target = targetOf(address.ip, facts.wanted);
    const obstacle = lastingObstacle(target, here);
    const isUnknown = obstacle === 'not-selected' && rules.labels === undefined;
    if (obstacle === undefined || (isUnknown && facts.isHeld?.(address.ip) === true)) local.push(address);
    else unserved.push(unservedStatus(address, whyNotHere(obstacle, target, facts)));
  }
  return { local, unserved };
}
