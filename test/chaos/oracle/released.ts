/** The faults of the last release that have been fixed since. Empty the list when `RELEASED` changes. */

import { STATIC_ROUTE } from '../plan/addresses.ts';
import type { Model } from '../plan/model.ts';
import type { Complaint } from './types.ts';

type KnownFault = (complaint: Complaint, model: Model, released: string) => boolean;

const KNOWN_FAULTS: readonly KnownFault[] = [
  // It notices a static route only at the next other change.
  ({ kind }, model, released) => kind === 'gateway' && model.count(['add-route'], released) > 0,
  // It notices the removal of that route just as late, and the other hosts protect the gateway for as long as it asks them to.
  ({ kind, text, host }, model, released) =>
    kind === 'problem pool-skips' &&
    text.includes(STATIC_ROUTE.gateway) &&
    (host === released || text.includes(`the host ${released} needs`)) &&
    model.count(['delete-route'], released) > 0,
];

export function withoutKnownFaults(model: Model, complaints: readonly Complaint[]): readonly Complaint[] {
  const released = model.hosts.find(({ isReleased }) => isReleased);
  return complaints.filter(
    (complaint) =>
      released === undefined || !KNOWN_FAULTS.some((isKnown) => isKnown(complaint, model, released.name)),
  );
}
