/** The faults of the last release that have been fixed since. Empty the list when `RELEASED` changes. */

import type { Model } from '../plan/model.ts';
import type { Complaint } from './types.ts';

type KnownFault = (complaint: Complaint, model: Model, released: string) => boolean;

const KNOWN_FAULTS: readonly KnownFault[] = [];

export function withoutKnownFaults(model: Model, complaints: readonly Complaint[]): readonly Complaint[] {
  const released = model.hosts.find(({ isReleased }) => isReleased);
  return complaints.filter(
    (complaint) =>
      released === undefined || !KNOWN_FAULTS.some((isKnown) => isKnown(complaint, model, released.name)),
  );
}
