import { Election } from '../../src/election/election.ts';
import type { ElectionOptions } from '../../src/election/election-types.ts';
import { PROFILES } from '../../src/election/settings.ts';
import type { MemberName } from '../../src/election/types.ts';

/** The election of a host `h0` at its first start, with the default profile and without randomness. */
export function oneElection(
  options: Pick<ElectionOptions, 'meta' | 'now'> & Partial<ElectionOptions>,
): Election {
  return new Election({
    name: 'h0' as MemberName,
    settings: PROFILES.lan,
    isolation: 'auto',
    random: () => 0.5,
    restored: undefined,
    lifetimeLeftMs: () => 0,
    ...options,
  });
}
