/**
 * Ranks the candidates for a layer 2 VIP: by doubts, priority tier, preferred labels, cordon and hash. All members must arrive at the
 * same order, whatever their version. Pure.
 */

import { displaces, mayAcquire, type Standing, severityOf } from '../ineligibility.ts';
import { preferenceRank } from '../node-choice.ts';
import { areUnaffected, doubtOf, losesTies, type RankedHost, tierFor } from '../ranked-host.ts';
import { ranksBefore, rendezvousHash } from '../rendezvous.ts';
import type { VipConstraints } from '../types.ts';

/** A live member. `hash` is the `hashText()` of its name. */
export type Candidate = RankedHost & { readonly hash: number; readonly weight: number };

/** A VIP with the candidates in each subnet that contains it. `hash` is the `hashText()` of its IP. */
export type Layer2Vip<Host extends Candidate = Candidate> = Omit<VipConstraints, 'groups'> & {
  readonly hash: number;
  readonly groups: readonly { readonly key: string; readonly candidates: readonly Host[] }[];
};

export type HostFilter<Host> = (host: Host) => boolean;

/** The top-ranked host that may acquire the VIP, among those that `accepts`. */
export function firstOf<Host extends Candidate>(
  vip: Layer2Vip<Host>,
  accepts?: HostFilter<Host>,
): Host | undefined {
  let best: Host | undefined;
  let bestHash = 0;
  for (const group of vip.groups) {
    for (const candidate of group.candidates) {
      if (!mayAcquire(vip, candidate)) continue;
      const hash = rendezvousHash(vip.hash, candidate.hash);
      if (best !== undefined && !comesBefore(vip, candidate, hash, best, bestHash)) continue;
      // The filter comes last, because it costs more than the hash.
      if (accepts?.(candidate) === false) continue;
      best = candidate;
      bestHash = hash;
    }
  }
  return best;
}

/** How many hosts rank above `host`; undefined if it may not acquire the VIP. Stops at `limit`, to save hashing. */
export function rankOf(vip: Layer2Vip, host: Candidate, limit: number): number | undefined {
  if (!mayAcquire(vip, host)) return undefined;
  const ownHash = rendezvousHash(vip.hash, host.hash);
  let rank = 0;
  for (const group of vip.groups) {
    for (const candidate of group.candidates) {
      if (candidate === host || !mayAcquire(vip, candidate)) continue;
      if (!comesBefore(vip, candidate, rendezvousHash(vip.hash, candidate.hash), host, ownHash)) continue;
      rank += 1;
      if (rank >= limit) return rank;
    }
  }
  return rank;
}

export function outranks(vip: Layer2Vip, host: Candidate, rival: Candidate): boolean {
  return comesBefore(
    vip,
    host,
    rendezvousHash(vip.hash, host.hash),
    rival,
    rendezvousHash(vip.hash, rival.hash),
  );
}

/** Whether some candidate displaces a host of this standing. */
export function isDisplaced(vip: Layer2Vip, standing: Standing): boolean {
  return vip.groups.some(({ candidates }) => candidates.some((other) => displaces(vip, other, standing)));
}

/** Compares two hosts by doubts, priority tier and preferred labels. Negative if `left` is better. */
export function compareMerits(vip: VipConstraints, left: RankedHost, right: RankedHost): number {
  const leftTier = tierFor(vip, left);
  const rightTier = tierFor(vip, right);
  // A VIP ranks as `Local` if one of its Services is. Do not change that: hosts that disagree on the order would wait for each other.
  const needsPodNetwork = vip.nodes === undefined;
  return (
    severityOf(doubtOf(vip, left, needsPodNetwork), leftTier) -
      severityOf(doubtOf(vip, right, needsPodNetwork), rightTier) ||
    leftTier - rightTier ||
    comparePreferences(vip, left, right)
  );
}

function comparePreferences({ choice }: VipConstraints, left: RankedHost, right: RankedHost): number {
  return preferenceRank(choice, left.labels) - preferenceRank(choice, right.labels);
}

function comesBefore(
  vip: Layer2Vip,
  left: Candidate,
  leftHash: number,
  right: Candidate,
  rightHash: number,
): boolean {
  const difference = areUnaffected(vip, left, right)
    ? comparePreferences(vip, left, right)
    : compareMerits(vip, left, right) || Number(losesTies(vip, left)) - Number(losesTies(vip, right));
  return difference === 0 ? ranksBefore(left, leftHash, right, rightHash) : difference < 0;
}
