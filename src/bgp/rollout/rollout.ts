/**
 * Decides when this host applies a ConfigMap's change that ends a BGP session. If the router may refuse it, one host tries it,
 * and the others keep their sessions until it works there. A ConfigMap reaches all hosts at once, so one wrong ASN could
 * otherwise end every session. Other changes do not wait, because a router without graceful restart would move the connections twice.
 *
 *   state     when                                                        next state
 *   applied   a new revision has such a change, and the session is up     waiting
 *   waiting   the change works on another host, or the session is down    applied
 *   waiting   no host has a trial, and this one ranks first               trial
 *   trial     the peer changes again                                      trial
 *   trial     the session stays up, and no host waits any more            applied
 *
 * A waiting host has accepted the whole revision (safety rule 8), and only its speaker still uses the old entry. It does not confirm a
 * revision that endangers a routed control plane VIP meanwhile, so it can still roll back.
 *
 * With `bgpWaits`, a host offers to go first. The lowest name wins, but a host with `isOnlyRoute` goes last. The first host gossips
 * `bgpTrials`, and after a success `bgpProofs`. Hosts with the same settings and selectors then follow. A host that is dead, has refused the
 * revision or has no session makes no offer, and so blocks nothing. Entries that share a router but differ otherwise are tried in turn.
 *
 *   fault                               result
 *   the first host refuses a new edit   another host tries it
 *   the first host rolls back           the others keep waiting
 *   the first host is dead or stopped   the next host goes first
 *   bgp-rollout.json is damaged         lbd applies the change
 *   gossip is partitioned               each part has a first host
 */

import type { BgpConfig, BgpPeerConfig } from '../../config/types.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { BgpHostView } from '../peers.ts';
import {
  changedKeys,
  includesPeer,
  mayBeRefused,
  ownPeers,
  type PeerChange,
  peerChanges,
  settingsKey,
} from './peer-changes.ts';

/** How long a host gossips its wait before it may go first. It must exceed a round trip of gossip. */
const SETTLE_MS = 2_000;
/** How long to wait for a host that has another revision, or for a first host that has disappeared. */
const MAX_ABSENCE_MS = 10_000;
/** A change that has not worked on the first host after this time is probably a mistake. */
const FAILED_AFTER_MS = 30_000;
/** How long a VIP's only route then waits for a first host that has disappeared. It covers the reboot of a server. */
const MAX_REBOOT_MS = 15 * 60_000;
/** How long a new session must stay up. A router may close it when it reads the first routes. */
const STABLE_MS = 3_000;
/** After a start, a session has its hold time and this long to return. Some routers refuse it while they retain its routes. */
const RECONNECT_MS = 15_000;

type Wait = PeerChange & {
  readonly since: Instant;
  /** The host that goes first, when its trial was last seen, and this host's revision then. */
  readonly first?:
    | { readonly name: string; readonly seenAt: Instant; readonly revision: string | undefined }
    | undefined;
};

type Trial = {
  readonly peer: BgpPeerConfig;
  /** How many sessions were up before the change. One entry can describe several, and some may never have worked. */
  readonly sessionCount: number;
  /** Only the password changed. The connection then stays open, and a wrong password shows only after the hold time. */
  readonly keepsConnection: boolean;
  readonly since: Instant;
};

export type Rollout = {
  readonly revision: string | undefined;
  /** The peers that the speaker uses. */
  readonly peers: readonly BgpPeerConfig[];
  readonly waits: readonly Wait[];
  readonly trials: readonly Trial[];
  /** This host's rank. It is fixed during a wait, so that all hosts compare the same values. */
  readonly isOnlyRoute: boolean;
};

export type RolloutSession = {
  readonly peer: BgpPeerConfig;
  /** Undefined unless the session is established. */
  readonly upSince: Instant | undefined;
  /** Since lbd started, the session has neither come up nor failed because of a setting. */
  readonly isUntested: boolean;
};

type Subjects = { readonly isPartial: boolean; has(subject: string): boolean };
type RolloutFacts<Set> = { readonly isOnlyRoute?: boolean | undefined } & {
  readonly [Name in 'bgpWaits' | 'bgpTrials' | 'bgpProofs']?: Set | undefined;
};

export type RolloutMember = {
  readonly name: string;
  readonly revision: string | undefined;
  readonly facts: RolloutFacts<Subjects>;
};

export type RolloutInputs = {
  readonly now: Instant;
  readonly startedAt: Instant;
  readonly revision: string | undefined;
  readonly wanted: Pick<BgpConfig, 'peers' | 'rules'>;
  readonly host: BgpHostView;
  readonly sessions: readonly RolloutSession[];
  /** The other live members. */
  readonly others: readonly RolloutMember[];
  /** False shortly after a start, while `others` may be incomplete. */
  readonly knowsOthers: boolean;
  /** Whether some VIP has no route but this host's. */
  readonly isOnlyRoute: boolean;
  readonly isReadable: (passwordFile: string) => boolean;
};

export function initialRollout(revision: string | undefined, peers: readonly BgpPeerConfig[]): Rollout {
  return { revision, peers, waits: [], trials: [], isOnlyRoute: false };
}

export function stepRollout(state: Rollout, inputs: RolloutInputs): Rollout {
  const { now, revision, wanted, host } = inputs;
  const isOnlyRoute = state.waits.length > 0 ? state.isOnlyRoute : inputs.isOnlyRoute;
  const waits: Wait[] = [];
  const own = ownPeers(wanted.peers, host);
  const trials = state.trials.filter(
    ({ peer }) =>
      includesPeer(own, peer) &&
      (!isProven(peer, state, inputs) || waitingHosts(peer, inputs.others).length > 0),
  );
  for (const change of peerChanges(state.peers, wanted.peers, host, state.waits)) {
    const earlier = state.trials.find(({ peer }) => includesPeer(change.from, peer));
    const wait = earlier === undefined ? waitFor(change, state, inputs) : undefined;
    if (wait !== undefined && !goesFirst(wait, isOnlyRoute, inputs)) waits.push(wait);
    else if (wait !== undefined || earlier !== undefined) {
      const sessionCount = earlier?.sessionCount ?? sessionsWith(change.from, inputs).filter(isUp).length;
      const keepsConnection = changesOnlyPassword(change);
      trials.push(...change.to.map((peer) => ({ peer, sessionCount, keepsConnection, since: now })));
    }
  }
  return { revision, peers: peersInUse(wanted, waits), waits, trials, isOnlyRoute };
}

/** What this host gossips. It is empty unless some host has a change pending. */
export function rolloutFacts(state: Rollout, inputs: RolloutInputs): RolloutFacts<readonly string[]> {
  const awaited = ownPeers(state.peers, inputs.host).filter(
    (peer) => waitingHosts(peer, inputs.others).length > 0,
  );
  return {
    isOnlyRoute: state.waits.length > 0 && state.isOnlyRoute,
    bgpWaits: state.waits.flatMap(({ to }) => to.map(routerSubject)),
    bgpTrials: state.trials.flatMap(({ peer }) =>
      isProven(peer, state, inputs) ? [] : [routerSubject(peer), proofSubject(peer)],
    ),
    bgpProofs: awaited.filter((peer) => isProven(peer, state, inputs)).map(proofSubject),
  };
}

export function waitingHosts(
  peer: BgpPeerConfig,
  others: readonly RolloutMember[],
): readonly RolloutMember[] {
  const subject = routerSubject(peer);
  return others.filter(({ facts }) => mayHave(facts.bgpWaits, subject));
}

/** Hosts with the same subject share a first host. It omits the host's side, because each host may have an entry of its own. */
function routerSubject({ address, interface: nic, gateway, asn }: BgpPeerConfig): string {
  return `${address ?? nic ?? gateway ?? 'gateway'} AS ${asn ?? 'any'}`;
}

/** Includes the selectors, because the same settings can mean another router in another rack. */
function proofSubject(peer: BgpPeerConfig): string {
  return [settingsKey(peer), peer.hosts, peer.nodeSelector].join(' ');
}

function mayHave(subjects: Subjects | undefined, subject: string): boolean {
  return subjects !== undefined && (subjects.isPartial || subjects.has(subject));
}

/** Begins or continues the wait for a change. Undefined if the change applies now. */
function waitFor(change: PeerChange, state: Rollout, inputs: RolloutInputs): Wait | undefined {
  const { now, others, isReadable } = inputs;
  const { from, to } = change;
  const known = state.waits.find((wait) => to.every((peer) => includesPeer(wait.to, peer)));
  // Going in turns makes a router without graceful restart rehash twice. A saved wait goes on, because its trial may have failed.
  if (known === undefined && !mayBeRefused(change)) return undefined;
  const isFromFiles = known === undefined && inputs.revision === state.revision;
  // The chart's installers bring a new password file to one host at a time, and test it there.
  const awaitsInstaller =
    changesOnlyPassword(change) && to.some(({ passwordFile }) => passwordFile && !isReadable(passwordFile));
  const works = to
    .map(proofSubject)
    .every((proof) => others.some(({ facts }) => facts.bgpProofs?.has(proof)));
  if (isFromFiles || awaitsInstaller || works || from.every((peer) => isDown(peer, inputs))) return undefined;
  // A host with another revision may have refused the correction of its trial, so it counts only with the very same settings.
  const trying = others.find(({ facts, revision }) =>
    to
      .map(revision === inputs.revision ? routerSubject : proofSubject)
      .some((subject) => mayHave(facts.bgpTrials, subject)),
  );
  const previous = state.waits.find((wait) => from.some((peer) => includesPeer(wait.from, peer)));
  return {
    from,
    to,
    since: known !== undefined && inputs.knowsOthers ? known.since : now,
    first:
      trying === undefined ? previous?.first : { name: trying.name, seenAt: now, revision: inputs.revision },
  };
}

function goesFirst({ to, since, first }: Wait, isOnlyRoute: boolean, inputs: RolloutInputs): boolean {
  const { now, others, host, revision, knowsOthers } = inputs;
  if (first !== undefined && keepsTurn(first, since, inputs)) return false;
  if (!knowsOthers || others.length === 0) return knowsOthers;
  const isAnyBehind = others.some((other) => other.revision !== undefined && other.revision !== revision);
  if (now < after(since, isAnyBehind ? MAX_ABSENCE_MS : SETTLE_MS)) return false;
  const ranksHigher = ({ name, facts }: RolloutMember) =>
    (facts.isOnlyRoute === true) === isOnlyRoute ? name < host.name : isOnlyRoute;
  const candidates = others.filter((other) => other.revision === revision);
  return !to.some((peer) => waitingHosts(peer, candidates).some(ranksHigher));
}

function keepsTurn(first: NonNullable<Wait['first']>, since: Instant, inputs: RolloutInputs): boolean {
  const { now, others, revision, isOnlyRoute } = inputs;
  const member = others.find(({ name }) => name === first.name);
  if (member === undefined) {
    const hasFailed = first.seenAt >= after(since, FAILED_AFTER_MS);
    return now < after(first.seenAt, hasFailed && isOnlyRoute ? MAX_REBOOT_MS : MAX_ABSENCE_MS);
  }
  // The first host has rolled the change back, or has a revert that has not reached this host.
  const hasMovedOn = first.revision === revision && member.revision !== revision;
  return hasMovedOn || now < after(first.seenAt, SETTLE_MS);
}

function changesOnlyPassword(change: PeerChange): boolean {
  return changedKeys(change).join() === 'password_file';
}

function sessionsWith(
  peers: readonly BgpPeerConfig[],
  { sessions }: RolloutInputs,
): readonly RolloutSession[] {
  return sessions.filter(({ peer }) => includesPeer(peers, peer));
}

function isUp({ upSince }: RolloutSession): boolean {
  return upSince !== undefined;
}

function isDown(peer: BgpPeerConfig, inputs: RolloutInputs): boolean {
  const sessions = sessionsWith([peer], inputs);
  const isStarting = inputs.now < after(inputs.startedAt, peer.holdTimeMs + RECONNECT_MS);
  return !sessions.some(isUp) && !(isStarting && sessions.every(({ isUntested }) => isUntested));
}

function isProven(peer: BgpPeerConfig, { trials }: Rollout, inputs: RolloutInputs): boolean {
  const trial = trials.find((each) => includesPeer([each.peer], peer));
  const sessions = sessionsWith([peer], inputs);
  const stable = sessions.filter(({ upSince }) => {
    if (upSince === undefined) return false;
    const isOldConnection = trial?.keepsConnection === true && upSince < trial.since;
    return inputs.now >= after(isOldConnection ? after(trial.since, peer.holdTimeMs) : upSince, STABLE_MS);
  });
  return stable.length > 0 && stable.length >= Math.min(sessions.length, trial?.sessionCount ?? Infinity);
}

/** The wanted peers, with the old entries in place of those that wait. */
function peersInUse(
  { peers, rules }: RolloutInputs['wanted'],
  waits: readonly Wait[],
): readonly BgpPeerConfig[] {
  const hasPeerRules = rules.some((rule) => rule.peers.length > 0);
  return peers.flatMap((peer) => {
    const wait = waits.find(({ to }) => to.includes(peer));
    if (wait === undefined) return peer;
    if (wait.to[0] !== peer) return [];
    if (wait.from.length > 1 || wait.to.length > 1) return wait.from;
    // The new rules are in effect, and know the peer by its new name or address.
    const name = peer.name ?? (hasPeerRules ? peer.address : undefined);
    return wait.from.map((old) => ({ ...old, name, maxPrefixes: peer.maxPrefixes }));
  });
}
