/** Builds the strategic merge patch that writes VIPs and conditions to a Service's status, and classifies its failures. */

import { sharingRecordIn } from '../lib/allocated-message.ts';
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
  /** The VIPs for status.loadBalancer.ingress, in order. An empty list removes that field, and undefined leaves it unchanged. */
  readonly ips?: readonly Ip[];
  /** The conditions to set or remove. The API server merges them by type, so those of other controllers stay. */
  readonly conditions?: ConditionChanges;
};

/** Builds a status patch that fails with 409 if the Service has changed meanwhile. `at` is the current time in RFC 3339. */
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
    const existing = service.conditions?.[type as ConditionType];
    if (condition === null) return existing === undefined ? [] : [{ $patch: 'delete', type }];
    // Set `lastTransitionTime` only if the condition's status changes. Otherwise the API server keeps the existing value.
    const isTransition = existing?.status !== condition.status;
    return [{ type, ...condition, ...(isTransition && { lastTransitionTime: at }) }];
  });
}

/**
 * Whether a Service change needs no reconciliation, because only lbd's conditions changed. Two condition changes do need one. After a
 * refusal, hosts must drop the Service's former VIPs. After new ports are recorded, waiting Services may share its VIP.
 */
export function isConditionsOnly({ before, after }: ServiceChange): boolean {
  if (before === undefined || after === undefined) return false;
  if (JSON.stringify(before.conditions) === JSON.stringify(after.conditions)) return false;
  if (mayChangeSharingRecord(before, after)) return false;
  return isRefused(before) === isRefused(after) && withoutConditions(before) === withoutConditions(after);
}

/** Whether the ports and sharing key that lbd records in the `Allocated` message may have changed. */
function mayChangeSharingRecord(before: Service, after: Service): boolean {
  const [old, current] = [before, after].map(({ conditions }) => conditions?.[ALLOCATED]);
  if (old === undefined || old.message === current?.message) return false;
  return (sharingRecordIn(old) ?? sharingRecordIn(current)) !== undefined;
}

function withoutConditions(service: Service): string {
  return JSON.stringify({ ...service, resourceVersion: '', conditions: undefined });
}

/** Whether two versions of a Service differ at most in their status. */
export function hasSameSpec(left: Service, right: Service): boolean {
  const withoutStatus = ({ ingressManager: _, isIngressOwn: __, ...service }: Service) =>
    withoutConditions({ ...service, ingress: [] });
  return left === right || withoutStatus(left) === withoutStatus(right);
}

/** Classifies a failed status patch. `retry-without-mode`: the server rejects `ipMode`, which is unknown before Kubernetes 1.29. */
export function classifyPatchFailure(
  failure: ApiFailure,
): 'stale' | 'gone' | 'retry-without-mode' | 'failed' {
  if (failure.status === 409) return 'stale';
  if (failure.status === 404) return 'gone';
  const invalid = failure.status === 422 || failure.status === 400;
  return invalid && failure.message.includes('ipMode') ? 'retry-without-mode' : 'failed';
}
