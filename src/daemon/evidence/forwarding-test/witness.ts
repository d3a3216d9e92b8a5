/**
 * A failed connection does not show whether the host or the pod is at fault. So a host in doubt gossips the pods that it cannot reach.
 * A few proven hosts, its witnesses, connect to the same pods, and gossip those that accept reliably.
 */

import type { Family } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { type Facts, SETS } from '../../../placement/facts/facts.ts';
import { faultOf, forwardingOf } from '../../../placement/facts/forwarding.ts';
import { hashText, rendezvousHash } from '../../../placement/rendezvous.ts';
import { type ProbeTarget, subjectOf } from './probe-targets.ts';
import { type Network, probe, sampleOf } from './probes.ts';
import { MAX_PAUSE_MS } from './verdict.ts';

export const MAX_WITNESSES = 3;
/** An overloaded pod accepts some SYNs and drops others. So a pod counts as reached only after this many connections in a row. */
export const CONNECTIONS_TO_REACH = 3;
/** The least time between these connections, because a full accept queue drains in bursts. They follow the polls, a second apart. */
const REPEAT_AFTER_MS = 500;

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

/** `successes` counts the connections that the pod has accepted in a row, and `failures` the others since it was last reached. */
type PodResult = { readonly successes: number; readonly failures: number; readonly expiresAt: Instant };

/** This host's work as a witness. It keeps one result for each pod, however many hosts ask for it. */
export class Witness {
  /** Oldest first. */
  readonly #results = new Map<string, PodResult>();

  /** The newest come first, because older ones have had their effect. */
  get reachedPods(): readonly string[] {
    const reached = [...this.#results].filter(([, { successes }]) => successes >= CONNECTIONS_TO_REACH);
    const subjects = reached.map(([subject]) => subject);
    return subjects.reverse().slice(0, SETS.reachedPods.max);
  }

  /** Whether some pod needs another connection, so that `answer()` should be called at the next poll. */
  get isUndecided(): boolean {
    return this.#results.values().some(needsRepeat);
  }

  async answer(requested: readonly ProbeTarget[], network: Network, now: Instant): Promise<void> {
    const subjects = new Set(requested.map(subjectOf));
    for (const subject of this.#results.keys()) if (!subjects.has(subject)) this.#results.delete(subject);
    const isDue = (pod: ProbeTarget) => now >= (this.#results.get(subjectOf(pod))?.expiresAt ?? now);
    const pods = sampleOf(requested.filter(isDue));
    const { reached } = await probe(pods, network);
    for (const pod of pods) {
      const subject = subjectOf(pod);
      const before = this.#results.get(subject) ?? { successes: 0, failures: 0 };
      const successes = reached.includes(pod) ? before.successes + 1 : 0;
      const failures = successes >= CONNECTIONS_TO_REACH ? 0 : before.failures + Number(successes === 0);
      const expiresAt = after(now, needsRepeat({ successes, failures }) ? REPEAT_AFTER_MS : MAX_PAUSE_MS);
      this.#results.set(subject, { successes, failures, expiresAt });
    }
  }
}

/** One failure may be a lost packet. After that, long pauses give an overloaded pod few chances to pass by luck. */
function needsRepeat({ successes, failures }: Omit<PodResult, 'expiresAt'>): boolean {
  return successes < CONNECTIONS_TO_REACH && (successes > 0 || failures === 1);
}
