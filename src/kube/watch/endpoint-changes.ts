import type { EndpointSlice, ServiceKey } from '../types.ts';

type SliceChange = { readonly before: EndpointSlice | undefined; readonly after: EndpointSlice | undefined };

/** Whether a changed EndpointSlice belongs to one of `services`. Most slice changes concern Services without a VIP. */
export function concernsService(
  { before, after }: SliceChange,
  services: ReadonlyMap<ServiceKey, unknown>,
): boolean {
  return [before, after].some((slice) => slice?.service !== undefined && services.has(slice.service));
}
