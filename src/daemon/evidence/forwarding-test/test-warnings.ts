import { FAMILY_NAMES, type Family } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { Problem } from '../../types.ts';
import { CONFIRMED_ROUNDS_TO_FAIL, type Round } from './verdict.ts';
import { type Peer, provenPeers } from './witness.ts';

/** The other hosts repeat their own test when this one becomes blocked. They need this long to gossip that they are blocked too. */
export const WARN_OF_BLOCK_AFTER_MS = 10_000;

/** Reports the results of one IP family that make no host failing, although VIPs may not work on it. Pure. */
export class TestWarnings {
  readonly #family: Family;
  #warnsOfBlockAt = NEVER;
  #unreachedTenant: string | undefined;
  /** The rounds in a row that have found `#unreachedTenant`. */
  #tenantRounds = 0;

  constructor(family: Family) {
    this.#family = family;
  }

  record(round: Round, now: Instant): void {
    if (round.kind === 'inconclusive') return;
    const isBlocked = round.kind === 'untested' && round.blocksNeededPods === true;
    this.#warnsOfBlockAt = isBlocked
      ? earliest(this.#warnsOfBlockAt, after(now, WARN_OF_BLOCK_AFTER_MS))
      : NEVER;
    const tenant = round.kind === 'failed' ? round.unreachedTenant : undefined;
    this.#tenantRounds = tenant === this.#unreachedTenant ? this.#tenantRounds + 1 : 1;
    this.#unreachedTenant = tenant;
  }

  problems(peers: () => readonly Peer[], now: Instant): readonly Problem[] {
    const [family, namespace] = [FAMILY_NAMES[this.#family], this.#unreachedTenant];
    if (namespace !== undefined && this.#tenantRounds >= CONFIRMED_ROUNDS_TO_FAIL)
      return [problem('pods-unreachable', { namespace, family })];
    // A firewall that all hosts have is most likely meant to be there.
    const isOnlyHere = now >= this.#warnsOfBlockAt && provenPeers(peers(), this.#family).length > 0;
    return isOnlyHere ? [problem('forwarding-test-blocked', { family })] : [];
  }
}
