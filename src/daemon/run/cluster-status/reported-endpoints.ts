import type { EndpointSlice, Service, ServiceKey } from '../../../kube/types.ts';
import { isSameSet } from '../../../lib/comparison.ts';
import { changesBetween } from '../../../lib/reuse/list-changes.ts';

/**
 * Tells which changes of endpoints can show in the status. It says whether a Service has ready endpoints, and for a `Local` Service on
 * which nodes, but not which pods these are.
 */
export class ReportedEndpoints {
  #slices: readonly EndpointSlice[] = [];

  /** Returns whether the status may differ from that with the slices of the last call. */
  update(slices: readonly EndpointSlice[], services: ReadonlyMap<ServiceKey, Service>): boolean {
    const { added, removed } = changesBetween(this.#slices, slices);
    this.#slices = slices;
    const factsIn = (changed: readonly EndpointSlice[]) =>
      new Set(changed.flatMap((slice) => factsOf(slice, slice.service && services.get(slice.service))));
    return !isSameSet(factsIn(removed), factsIn(added));
  }
}

function factsOf({ name, endpoints }: EndpointSlice, service: Service | undefined): readonly string[] {
  if (service === undefined) return [];
  const slice = `${service.key} ${name}`;
  const isReady = endpoints.some(({ ready, terminating }) => ready && !terminating);
  if (isReady && service.externalTrafficPolicy === 'Cluster') return [`${slice} is ready`];
  return [
    slice,
    ...endpoints.map(({ node, ready, serving, terminating }) =>
      [slice, node, ready, serving, terminating].join(),
    ),
  ];
}
