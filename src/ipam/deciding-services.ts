import type { Service } from '../kube/types.ts';
import { hasJoined } from './grant.ts';

/**
 * Of the Services that share a VIP, returns those whose labels and annotations decide where it is served and advertised, oldest
 * first. They are in the namespace that had the VIP first, so that a tenant that joins cannot move, hide or expose it (safety rule
 * 14). Without a record of which was first, the oldest Service's namespace decides.
 */
export function decidingServices(services: readonly Service[]): readonly Service[] {
  if (services.length <= 1) return services;
  const byAge = services.toSorted(
    (left, right) => left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1),
  );
  const first = byAge.find((service) => !hasJoined(service)) ?? byAge[0];
  return byAge.filter(({ namespace }) => namespace === first?.namespace);
}
