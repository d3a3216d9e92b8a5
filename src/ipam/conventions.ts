/**
 * Many charts write MetalLB's annotations whichever load balancer a cluster has, so lbd honours them even without `compat`. But they may
 * be left over, and must cost no Service anything (safety rule 6). So an address or a pool is only a preference for the first
 * allocation, and a sharing key never makes a Service move.
 */

import { ALLOCATED, type Service } from '../kube/types.ts';
import { ANNOTATIONS, findAnnotation, parseAnnotation } from '../lib/annotations.ts';
import { CONVENTION } from '../lib/compat.ts';
import type { Ip } from '../lib/ip.ts';
import { requestedPools, type ServiceRequests } from './requests.ts';
import { hasWarning } from './source-record.ts';
import type { Refusal } from './types.ts';
import type { VipRequester } from './vip-requester.ts';

/** Returns what a Service without a VIP prefers, best first. Any other request overrides a preference, and so does a reservation. */
export function preferredRequests({
  service,
  addressRequest,
  poolRequest,
  pools,
}: VipRequester): readonly ServiceRequests[] {
  if (addressRequest.kind !== 'none' || pools.reserved.has(service.key)) return [];
  const found = findAnnotation(service, ANNOTATIONS.addresses, CONVENTION);
  const parsed = found && parseAnnotation(service, ANNOTATIONS.addresses, found);
  const preferredPool = poolRequest === undefined ? requestedPools(service, CONVENTION) : undefined;
  const preferences: ServiceRequests[] = [];
  if (found && parsed?.ok) {
    const exact = { kind: 'exact', source: found.source, addresses: parsed.value, isInitial: true } as const;
    preferences.push({ addressRequest: exact, poolRequest });
  }
  if (preferredPool !== undefined) preferences.push({ addressRequest, poolRequest: preferredPool });
  return preferences;
}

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
  return hasSettledForLess(joining) ? refusal('does not move a Service that has another VIP') : undefined;
}

/** Whether the Service has a VIP despite an earlier refusal. Its clients use that VIP, however old the refused request is. */
function hasSettledForLess({ service, current, renumbering }: VipRequester): boolean {
  const allocated = service.conditions?.[ALLOCATED];
  if (current.length === 0 || (renumbering !== undefined && !renumbering.isRequested)) return false;
  return allocated?.status !== 'True' || hasWarning(allocated);
}

/**
 * Whether lbd may choose the VIP of `holders` for a Service that does not request it. A chart may write the same key in all its
 * releases, and Services can share a VIP only if their pods, under the policy `Local`, and their node selectors have a node in common.
 */
export function mayColocate(joining: VipRequester, holders: readonly VipRequester[]): boolean {
  const selectorOf = ({ annotations }: Service) => annotations[ANNOTATIONS.nodeSelector.name];
  const isCompatible = ({ service }: VipRequester) =>
    service.namespace === joining.service.namespace &&
    service.externalTrafficPolicy === 'Cluster' &&
    selectorOf(service) === selectorOf(joining.service);
  return !sharesByConvention(joining, holders) || [joining, ...holders].every(isCompatible);
}

function sharesByConvention(joining: VipRequester, holders: readonly VipRequester[]): boolean {
  return joining.hasConventionalKey || holders.some(({ hasConventionalKey }) => hasConventionalKey);
}
