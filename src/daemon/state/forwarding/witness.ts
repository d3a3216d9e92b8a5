/**
 * A failed connection does not show whether the host or the pod is at fault. So a host in doubt gossips the pods that it cannot reach.
 * A few proven hosts, its witnesses, connect to the same pods, and gossip those that accept.
 */

import { type Facts, SETS } from '../../../election/facts/facts.ts';
import { faultOf, forwardingOf } from '../../../election/facts/forwarding.ts';
import { hashText, rendezvousHash } from '../../../election/wire/rank.ts';
import type { Family } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { isSystemPod, type ProbeTarget, subjectOf } from './probe-targets.ts';
import { type Connect, probe, sampleOf } from './probes.ts';
import { MAX_PAUSE_MS } from './verdict.ts';

export const MAX_WITNESSES = 3;

/** A live member. */
export type Peer = { readonly name: string; readonly node: string; readonly facts: Facts };

export type Members = {
  readonly peers: readonly Peer[];
  /** The Nodes of the members that are not live. If only its lbd is known to be `stopped`, a node's pods may still run. */
  readonly goneNodes: ReadonlyMap<string, 'silent' | 'stopped'>;
};

export function provenPeers(peers: readonly Peer[], family: Family): readonly Peer[] {
  return peers.filter(({ facts }) => forwardingOf(facts, family) === 'proven');
}

/** The peers that are in doubt or failing, and for which fewer than `MAX_WITNESSES` proven hosts rank above this one. */
export function witnessedPeers(self: string, peers: readonly Peer[], family: Family): readonly Peer[] {
  const troubled = peers.filter(({ facts }) => facts.unreachedPods ?? faultOf(forwardingOf(facts, family)));
  const proven = troubled.length === 0 ? [] : provenPeers(peers, family);
  return troubled.filter((peer) => {
    const scoreOf = (name: string) => rendezvousHash(hashText(peer.name), hashText(name));
    const ownScore = scoreOf(self);
    const ahead = proven.values().filter((other) => other !== peer && scoreOf(other.name) > ownScore);
    return ahead.take(MAX_WITNESSES).toArray().length < MAX_WITNESSES;
  });
}

/**
 * Whether a witness has reached the pod. A NetworkPolicy never blocks the pod's own node. So for a tenant's pod, that node counts only
 * if this host also lacks a route (safety rule 14).
 */
export function isReachedByWitness(pod: ProbeTarget, witnesses: readonly Peer[], hasRoute: boolean): boolean {
  const trustsOwnNode = isSystemPod(pod) || !hasRoute;
  return witnesses.some(
    ({ node, facts }) => facts.reachedPods?.has(subjectOf(pod)) && (trustsOwnNode || node !== pod.node),
  );
}

/** This host's work as a witness. It connects to a healthy pod once, however many hosts ask for it and for how long. */
export class Witness {
  /** For each requested pod, that it was reached or when to try it again. Oldest first. */
  readonly #results = new Map<string, 'reached' | Instant>();

  /** The newest come first, because older ones have had their effect. */
  get reachedPods(): readonly string[] {
    const reached = [...this.#results].flatMap(([subject, result]) => (result === 'reached' ? subject : []));
    return reached.reverse().slice(0, SETS.reachedPods.max);
  }

  async answer(requested: readonly ProbeTarget[], connect: Connect, now: Instant): Promise<void> {
    const subjects = new Set(requested.map(subjectOf));
    for (const [subject, result] of this.#results)
      if (!subjects.has(subject) || (result !== 'reached' && now >= result)) this.#results.delete(subject);
    const pods = sampleOf(requested.filter((pod) => !this.#results.has(subjectOf(pod))));
    const { reached } = await probe(pods, connect);
    for (const pod of pods)
      this.#results.set(subjectOf(pod), reached.includes(pod) ? 'reached' : after(now, MAX_PAUSE_MS));
  }
}
