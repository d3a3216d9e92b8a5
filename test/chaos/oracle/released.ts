/** The faults of the last release that have been fixed since. Empty the list when `RELEASED` changes. */

import type { Model } from '../plan/model.ts';
import type { Complaint } from './types.ts';

type KnownFault = (complaint: Complaint, model: Model, released: string) => boolean;

const KNOWN_FAULTS: readonly KnownFault[] = [
  // Its own status, source routes and restarts.
  ({ host }, _, released) => host === released,
  // It has no forwarding test, and a restart makes it forget endpoints and dead peers.
  ({ kind }, model, released) =>
    ['traffic', 'filter'].includes(kind) &&
    (model.hasFault('no-forward') ||
      (!model.isHealthy && model.count(['restart', 'kill', 'stop'], released) > 0)),
  // It ignores a new pool annotation if the VIP is outside all pools.
  ({ kind, text }) => kind === 'allocation' && text.includes('removed from the pool'),
  // The other hosts then report that they wait for it.
  ({ kind, text }, _, released) =>
    kind === 'request-status' && new RegExp(`waiting for the allocator.* on ${released}`).test(text),
  // Its test of active-active uses ports of an egress block.
  ({ kind }, model) =>
    ['spread', 'problem spread-blocked'].includes(kind) &&
    [...model.services.values()].some(({ egress }) => egress),
];

export function withoutKnownFaults(model: Model, complaints: readonly Complaint[]): readonly Complaint[] {
  const released = model.hosts.find(({ isReleased }) => isReleased);
  return complaints.filter(
    (complaint) =>
      released === undefined || !KNOWN_FAULTS.some((isKnown) => isKnown(complaint, model, released.name)),
  );
}
