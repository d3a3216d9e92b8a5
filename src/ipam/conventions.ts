/**
 * Many charts write MetalLB's sharing key whichever load balancer a cluster has, so lbd honours it even without `compat`. But nobody may
 * have meant these Services to share a VIP, which ties them to the same node. So the key joins only Services that request the same
 * address, and never makes a Service move. These rules apply only to joining: Services that already share a VIP keep it (safety rule 6).
 */

import { ALLOCATED } from '../kube/types.ts';
import { hasWarning } from '../lib/allocated-message.ts';
import { ANNOTATIONS } from '../lib/annotations.ts';
import type { Ip } from '../lib/ip.ts';
import type { Refusal } from './types.ts';
import type { VipRequester } from './vip-requester.ts';

/** Returns why `joining` must not start to share a VIP with `holders`, although their keys are equal. */
export function conventionRefusal(
  ip: Ip,
  joining: VipRequester,
  holders: readonly VipRequester[],
): Refusal | undefined {
  const [holder] = holders;
  if (holder === undefined || !sharesByConvention(joining, holders)) return undefined;
  if ([joining, ...holders].every(({ sharedWithoutKey }) => sharedWithoutKey.includes(ip))) return undefined;
  const refusal = (obstacle: string): Refusal => ({
    code: 'address-taken',
    reason: `${ip} is in use by ${holder.service.key}, and MetalLB's allow-shared-ip ${obstacle}: set ${ANNOTATIONS.sharingKey.name} on these Services`,
  });
  // Between namespaces a key is a secret, but anyone can read the one that a chart writes.
  if (!holders.some(({ service }) => service.namespace === joining.service.namespace))
    return refusal('does not apply between namespaces');
  if (![joining, ...holders].every((each) => requests(each, ip)))
    return refusal('applies only if all Services on a VIP request its address');
  return hasSettledForLess(joining) ? refusal('does not move a Service that has another VIP') : undefined;
}

/** A reservation counts as a request. */
function requests({ addressRequest, pools, service }: VipRequester, ip: Ip): boolean {
  if (addressRequest.kind === 'exact' && addressRequest.addresses.includes(ip)) return true;
  return pools.reserved.get(service.key)?.some((vip) => vip.ip === ip) === true;
}

/** Whether the Service has a VIP despite an earlier refusal. Its clients use that VIP, however old the refused request is. */
function hasSettledForLess({ service, current, renumbering }: VipRequester): boolean {
  const allocated = service.conditions?.[ALLOCATED];
  if (current.length === 0 || (renumbering !== undefined && !renumbering.isRequested)) return false;
  return allocated?.status !== 'True' || hasWarning(allocated);
}

export function sharesByConvention(joining: VipRequester, holders: readonly VipRequester[]): boolean {
  return joining.hasConventionalKey || holders.some(({ hasConventionalKey }) => hasConventionalKey);
}
