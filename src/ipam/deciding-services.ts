import type { Service } from '../kube/types.ts';
import { hasJoined } from './grant.ts';

/**
 * Of the Services that share a VIP, those whose labels and annotations decide where it is served and advertised, oldest first. They are
 * in the namespace that had the VIP first, so that a tenant that joins cannot move, hide or expose it (safety rule 14). Where the
 * allocator has no record of that, it is the namespace of the oldest Service.
 */
export function decidingServices(services: readonly Service[]): readonly Service[] {
  if (services.length <= 1) return services;
  const byAge = services.toSorted(
    (left, right) => left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1),
  );
  const first = byAge.find((service) => !hasJoined(service)) ?? byAge[0];
  return byAge.filter(({ namespace }) => namespace === first?.namespace);
}
