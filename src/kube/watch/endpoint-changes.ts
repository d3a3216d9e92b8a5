import type { Endpoint, EndpointSlice, ServiceKey } from '../types.ts';

type SliceChange = { readonly before: EndpointSlice | undefined; readonly after: EndpointSlice | undefined };

/** Whether a changed EndpointSlice belongs to one of `services`. Most slice changes concern Services without a VIP. */
export function concernsService(
  { before, after }: SliceChange,
  services: ReadonlyMap<ServiceKey, unknown>,
): boolean {
  return [before, after].some((slice) => slice?.service !== undefined && services.has(slice.service));
}

/** Whether an update leaves a node with fewer ready or serving endpoints. A deleted slice does not count, because another may replace it. */
export function losesEndpoint({ before, after }: SliceChange): boolean {
  if (before === undefined || after === undefined) return false;
  return (['ready', 'serving'] as const).some((condition) => {
    const remaining = countByNode(after, condition);
    return countByNode(before, condition)
      .entries()
      .some(([node, count]) => (remaining.get(node) ?? 0) < count);
  });
}

function countByNode({ endpoints }: EndpointSlice, condition: 'ready' | 'serving') {
  const counts = new Map<Endpoint['node'], number>();
  for (const { node, count = 1 } of endpoints.filter((endpoint) => endpoint[condition]))
    counts.set(node, (counts.get(node) ?? 0) + count);
  return counts;
}
