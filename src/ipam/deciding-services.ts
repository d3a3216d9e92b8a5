import type { Service } from '../kube/types.ts';
import { hasJoined } from './sharing-record.ts';

/**
 * Returns the Services whose labels and annotations control a shared VIP, oldest first. They belong to the namespace that had the VIP
 * first, so another tenant cannot move, hide or expose the VIP by sharing it (safety rule 14). If no status says which namespace was
 * first, the namespace of the oldest Service counts as first.
 */
export function decidingServices(services: readonly Service[]): readonly Service[] {
  if (services.length <= 1) return services;
  const byAge = services.toSorted(
    (left, right) => left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1),
  );
  const first = byAge.find((service) => !hasJoined(service)) ?? byAge[0];
  return byAge.filter(({ namespace }) => namespace === first?.namespace);
}
