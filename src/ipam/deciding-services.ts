/**
 * Who had a shared VIP first. The age of a Service does not tell, because an old Service can join a VIP at any time. So the allocator
 * records each Service's `Arrival` in its status, and all hosts derive the same order from that (safety rule 14).
 */

import type { Service } from '../kube/types.ts';
import type { Arrival } from '../lib/allocated-message.ts';
import type { Family } from '../lib/ip.ts';
import { arrivalOf } from './status-records.ts';

/** Sorts the Services of one VIP in the order in which they got it. A Service of the namespace that had the VIP first always leads. */
export function inOrderOfArrival(services: readonly Service[], family: Family): readonly Service[] {
  if (services.length <= 1) return services;
  const sorted = byTurn(services, family);
  const first = sorted.find((service) => !arrivalOf(service, family).isJoined);
  if (first === undefined || first.namespace === sorted[0]?.namespace) return sorted;
  // The first Service has left, or the records have no turns.
  const isGuest = ({ namespace }: Service) => Number(namespace !== first.namespace);
  return sorted.toSorted((left, right) => isGuest(left) - isGuest(right));
}

/**
 * Returns the Services whose labels and annotations control a shared VIP, in their order of arrival. They belong to the namespace that
 * had the VIP first, so another tenant cannot move, hide or expose the VIP by sharing it.
 */
export function decidingServices(services: readonly Service[], family: Family): readonly Service[] {
  if (services.length <= 1) return services;
  const sorted = inOrderOfArrival(services, family);
  return sorted.filter(({ namespace }) => namespace === sorted[0]?.namespace);
}

/** Whether the status of `service` records that it joined another namespace's VIP, and `first` leads that VIP. */
export function isGuestOf(first: Service | undefined, service: Service, family: Family): boolean {
  return first !== undefined && first.namespace !== service.namespace && arrivalOf(service, family).isJoined;
}

/** Returns the arrival that puts `service` behind `holders`. It starts a new turn only if the Service's age would put it ahead. */
export function arrivalAfter(holders: readonly Service[], service: Service, family: Family): Arrival {
  const [first] = inOrderOfArrival(holders, family);
  const last = byTurn(holders, family).at(-1);
  return {
    isJoined: first !== undefined && first.namespace !== service.namespace,
    turn: last === undefined ? 1 : arrivalOf(last, family).turn + Number(byAge(service, last) < 0),
  };
}

function byTurn(services: readonly Service[], family: Family): readonly Service[] {
  return services
    .map((service) => ({ service, turn: arrivalOf(service, family).turn }))
    .sort((left, right) => left.turn - right.turn || byAge(left.service, right.service))
    .map(({ service }) => service);
}

function byAge(left: Service, right: Service): number {
  return left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1);
}
