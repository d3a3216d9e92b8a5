import type { Service } from '../kube/types.ts';
import { hasJoined } from './sharing-record.ts';

/**
 * Of the Services that share a VIP, returns those whose labels and annotations decide where it is served and advertised, oldest
 * first. These are the Services of the namespace that had the VIP first, so that another tenant cannot move, hide or expose the VIP
 * by sharing it (safety rule 14). If no status says which was first, the oldest Service's namespace decides.
 */
export function decidingServices(services: readonly Service[]): readonly Service[] {
  if (services.length <= 1) return services;
  const byAge = services.toSorted(
    (left, right) => left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1),
  );
  const first = byAge.find((service) => !hasJoined(service)) ?? byAge[0];
  return byAge.filter(({ namespace }) => namespace === first?.namespace);
}
