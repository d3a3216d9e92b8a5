import { ListIndex } from '../../lib/reuse/list-index.ts';
import { valuesOf } from '../../lib/reuse/listed-map.ts';
import type { EndpointSlice, ServiceKey } from '../types.ts';

/** Returns a Service's EndpointSlices, in no particular order. The same array while they do not change. */
export type SlicesOf = (service: ServiceKey) => readonly EndpointSlice[];

const indexes = new WeakMap<ReadonlyMap<string, EndpointSlice>, ListIndex<ServiceKey, EndpointSlice>>();

/** Groups the EndpointSlices by Service. Another call with the same map costs only what has changed in it. */
export function slicesByService(slices: ReadonlyMap<string, EndpointSlice>): SlicesOf {
  const index = indexes.get(slices) ?? new ListIndex(({ service }: EndpointSlice) => service);
  indexes.set(slices, index);
  index.update(valuesOf(slices));
  return (service) => index.get(service);
}
