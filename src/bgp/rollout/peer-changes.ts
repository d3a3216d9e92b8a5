/** Compares two lists of `[[bgp.peer]]`, and finds the entries whose replacement would end a session of this host. */

import type { BgpPeerConfig } from '../../config/types.ts';
import { formatPrefix } from '../../lib/ip.ts';
import { appliesTo } from '../../lib/text/glob.ts';
import { type BgpHostView, isSameRouter, type PeerTarget, sessionsOf } from '../peers.ts';
import { selectsNode } from '../selectors.ts';

/** Entries in use, and those that replace them. Neither list is empty, and most have one entry. */
export type PeerChange = { readonly from: readonly BgpPeerConfig[]; readonly to: readonly BgpPeerConfig[] };

type Entry = { readonly peer: BgpPeerConfig; readonly targets: readonly PeerTarget[] };
type Group = { readonly from: readonly Entry[]; readonly to: readonly Entry[] };

/** The settings that the router has to agree with, by their keys in the configuration. */
function settingsOf(peer: BgpPeerConfig): Readonly<Record<string, unknown>> {
  return {
    address: peer.address,
    interface: peer.interface,
    gateway: peer.gateway,
    port: peer.port,
    source: peer.source && formatPrefix(peer.source),
    asn: peer.asn,
    local_asn: peer.localAsn,
    hold_time: peer.holdTimeMs,
    ttl_security: peer.ttlSecurity,
    password_file: peer.passwordFile,
  };
}

/** Equal for entries that describe the same sessions. It is part of gossip, so it must stay the same in later versions. */
export function settingsKey(peer: BgpPeerConfig): string {
  return Object.values(settingsOf(peer)).join(' ');
}

export function includesPeer(peers: readonly BgpPeerConfig[], peer: BgpPeerConfig): boolean {
  const key = settingsKey(peer);
  return peers.some((each) => settingsKey(each) === key);
}

/** The configuration keys whose values differ. */
export function changedKeys({ from, to }: PeerChange): readonly string[] {
  const [first = {}, ...rest] = [...from, ...to].map(settingsOf);
  return Object.keys(first).filter((key) => rest.some((other) => other[key] !== first[key]));
}

/** Whether routers that accept the old entries may well refuse the new ones. */
export function mayBeRefused({ from, to }: PeerChange): boolean {
  return !from.every((old) => to.some((next) => isSafeReplacement(old, next)));
}

function isSafeReplacement(old: BgpPeerConfig, next: BgpPeerConfig): boolean {
  const isSafe: Readonly<Record<string, boolean>> = {
    // A router may have a minimum hold time, but has no maximum.
    hold_time: next.holdTimeMs >= old.holdTimeMs,
    // These two only turn off a check of lbd's own. The router sees no difference.
    asn: next.asn === undefined,
    ttl_security: !next.ttlSecurity,
  };
  return changedKeys({ from: [old], to: [next] }).every((key) => isSafe[key]);
}

/**
 * Peers have no identity, so entries are paired by a `known` change, by router, by name, and at last by position. An entry without a
 * partner is an addition or a removal, which is not returned.
 */
export function peerChanges(
  inUse: readonly BgpPeerConfig[],
  wanted: readonly BgpPeerConfig[],
  host: BgpHostView,
  known: readonly PeerChange[],
): readonly PeerChange[] {
  const [before, after] = [entriesOf(inUse, host), entriesOf(wanted, host)];
  const from = new Set(missingFrom(after, before));
  const to = new Set(missingFrom(before, after));
  const knownTo = new Map(
    known.flatMap((change) => change.from.map((peer) => [settingsKey(peer), change.to])),
  );
  const groups = [
    ...takeGroups(
      from,
      to,
      (old, next) =>
        includesPeer(knownTo.get(settingsKey(old.peer)) ?? [], next.peer) ||
        old.targets.some((one) => next.targets.some((other) => isSameRouter(one, other))),
    ),
    ...takeGroups(from, to, (old, next) => old.peer.name !== undefined && old.peer.name === next.peer.name),
    ...(from.size === to.size
      ? [...from].map((old, index) => ({ from: [old], to: [...to].slice(index, index + 1) }))
      : takeGroups(from, to, () => true)),
  ];
  const peersIn = (entries: readonly Entry[]) => entries.map(({ peer }) => peer);
  return groups.map((group) => ({ from: peersIn(group.from), to: peersIn(group.to) }));
}

export function ownPeers(peers: readonly BgpPeerConfig[], host: BgpHostView): readonly BgpPeerConfig[] {
  return entriesOf(peers, host).map(({ peer }) => peer);
}

/** The entries that apply to this host, without those that only duplicate earlier ones. */
function entriesOf(peers: readonly BgpPeerConfig[], host: BgpHostView): readonly Entry[] {
  const seen = new Set<string>();
  return peers.flatMap((peer) => {
    if (!appliesTo(peer.hosts, host.name) || selectsNode(peer.nodeSelector, host.labels) === false) return [];
    const { targets } = sessionsOf([peer], host);
    if (targets.length > 0 && targets.every(({ key }) => seen.has(key))) return [];
    for (const { key } of targets) seen.add(key);
    return { peer, targets };
  });
}

/** The `entries` that have a session which `others` lack. An entry may be rewritten and keep its session, as from gateway to address. */
function missingFrom(others: readonly Entry[], entries: readonly Entry[]): readonly Entry[] {
  const keysOf = ({ peer, targets }: Entry) => {
    const { asn, localAsn, holdTimeMs, ttlSecurity, passwordFile } = peer;
    if (targets.length === 0) return [settingsKey(peer)];
    return targets.map(({ key }) => [key, asn, localAsn, holdTimeMs, ttlSecurity, passwordFile].join(' '));
  };
  const present = new Set(others.flatMap(keysOf));
  return entries.filter((entry) => keysOf(entry).some((key) => !present.has(key)));
}

/** Removes the related entries from both sets, and returns them as connected groups. */
function takeGroups(
  from: Set<Entry>,
  to: Set<Entry>,
  isRelated: (old: Entry, next: Entry) => boolean,
): readonly Group[] {
  const groups: Group[] = [];
  for (const first of from) {
    const oldEntries = new Set([first]);
    const newEntries: Entry[] = [];
    for (const old of oldEntries)
      for (const next of [...to].filter((each) => isRelated(old, each))) {
        to.delete(next);
        newEntries.push(next);
        for (const other of from.values().filter((each) => isRelated(each, next))) oldEntries.add(other);
      }
    if (newEntries.length === 0) continue;
    for (const old of oldEntries) from.delete(old);
    groups.push({ from: [...oldEntries], to: newEntries });
  }
  return groups;
}
