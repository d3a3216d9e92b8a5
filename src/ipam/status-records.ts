/** Reads what the allocator has recorded in a Service's status. `lib/allocated-message.ts` has the format. */

import { ALLOCATED, type Service } from '../kube/types.ts';
import {
  type Arrival,
  isRecordedVip,
  recordedArrival,
  type SharingRecord,
  type SourceRecord,
  sharingRecordIn,
  sourceRecordIn,
} from '../lib/allocated-message.ts';
import type { Family, Ip } from '../lib/ip.ts';

type WithStatus = Pick<Service, 'conditions'>;

export function sharingRecordOf({ conditions }: WithStatus): SharingRecord | undefined {
  return sharingRecordIn(conditions?.[ALLOCATED]);
}

export function arrivalOf({ conditions }: WithStatus, family: Family): Arrival {
  return recordedArrival(conditions?.[ALLOCATED], family);
}

/** Whether lbd has written to the Service's status that it has this VIP. */
export function isGranted({ conditions }: WithStatus, ip: Ip): boolean {
  const allocated = conditions?.[ALLOCATED];
  return allocated?.status === 'True' && isRecordedVip(allocated, ip);
}

/** The pool ranges and the DHCP lease of the Service's VIPs. */
export function recordedSource(service: WithStatus | undefined): SourceRecord {
  return sourceRecordIn(service?.conditions?.[ALLOCATED]);
}
