import type { ServiceKey } from '../../kube/types.ts';

/** A Service whose status lbd has not been able to write, with the last error. */
export type UnwrittenStatus = { readonly service: ServiceKey; readonly error: string };

/** The remedy when another controller writes the statuses of Services that lbd manages. */
export const OTHER_CONTROLLER_REMEDY =
  'Disable the other load balancer; on k3s, start each server with --disable=servicelb';
