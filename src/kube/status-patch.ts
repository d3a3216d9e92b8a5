/** The strategic merge patch that writes addresses and conditions into a Service's status, and the meaning of a failure. */

import type { Ip } from '../lib/ip.ts';
import type { ApiFailure } from './api-failure.ts';
import {
  ALLOCATED,
  type ConditionChanges,
  type ConditionType,
  isRefused,
  type Service,
  type ServiceChange,
} from './types.ts';

export type StatusChange = {
  /** In their order; none removes the ingress list. Undefined: leave the addresses as they are. */
  readonly ips?: readonly Ip[];
  /** The API server merges conditions by their type, so those of others stay. */
  readonly conditions?: ConditionChanges;
};

/**
 * For the `status` subresource. uid and resourceVersion are preconditions: the patch fails with 409 if the Service changed
 * since the decision. `at`: the present time as RFC 3339 text.
 */
export function statusPatch(
  service: Service,
  change: StatusChange,
  withIpMode: boolean,
  at: string,
): unknown {
  const ingress = change.ips?.map((ip) => (withIpMode ? { ip, ipMode: 'VIP' } : { ip }));
  const conditions = conditionEntries(service, change.conditions ?? {}, at);
  return {
    metadata: { uid: service.uid, resourceVersion: service.resourceVersion },
    status: {
      ...(ingress && { loadBalancer: { ingress: ingress.length === 0 ? null : ingress } }),
      ...(conditions.length > 0 && { conditions }),
    },
  };
}

function conditionEntries(service: Service, changes: ConditionChanges, at: string): readonly unknown[] {
  return Object.entries(changes).flatMap(([type, condition]): readonly unknown[] => {
    const known = service.conditions?.[type as ConditionType];
    if (condition === null) return known === undefined ? [] : [{ $patch: 'delete', type }];
    // Without this field, the API server keeps the time that it has.
    const isTransition = known?.status !== condition.status;
    return [{ type, ...condition, ...(isTransition && { lastTransitionTime: at }) }];
  });
}

/**
 * Whether only lbd's conditions and the resourceVersion differ, in a way that no plan depends on. Whether the allocator refused
 * the Service matters: then no host keeps a former address for it. So does a new grant, for which other Services may wait.
 */
export function isOfConditions({ before, after }: ServiceChange): boolean {
  if (before === undefined || after === undefined) return false;
  if (JSON.stringify(before.conditions) === JSON.stringify(after.conditions)) return false;
  if (mayChangeGrant(before, after)) return false;
  return isRefused(before) === isRefused(after) && withoutConditions(before) === withoutConditions(after);
}

/** A grant is the part of the message in brackets (`ipam/grant.ts`). */
function mayChangeGrant(before: Service, after: Service): boolean {
  const [was, is] = [before, after].map(({ conditions }) => conditions?.[ALLOCATED]?.message);
  return was !== undefined && was !== is && `${was}${is}`.includes(' [ports ');
}

function withoutConditions(service: Service): string {
  return JSON.stringify({ ...service, resourceVersion: '', conditions: undefined });
}

/** `retry-without-mode`: a server before Kubernetes 1.29 does not know ipMode (most just ignore it). */
export function patchVerdict(failure: ApiFailure): 'stale' | 'gone' | 'retry-without-mode' | 'failed' {
  if (failure.status === 409) return 'stale';
  if (failure.status === 404) return 'gone';
  const invalid = failure.status === 422 || failure.status === 400;
  return invalid && failure.message.includes('ipMode') ? 'retry-without-mode' : 'failed';
}
