/**
 * Gossip tags (hashes in a member's metadata) that say whether routers learn a routed VIP from a host, and how long they keep its
 * routes without lbd. Only the host knows its own BGP peers, sessions and rules. A host without these tags, such as an older version,
 * is assumed to advertise everything.
 */

import type { Family, Ip } from '../../lib/ip.ts';
import type { TagSet } from '../types.ts';
import { hashText, mix } from './rank.ts';

/**
 * Which BGP peers get a VIP's route from a host, worst first. `down`: none for now, because its sessions are down or it is not ready.
 * `none`: it has no peer, or its rules withhold the route. `some`: not all configured peers.
 */
export const REACHES = ['down', 'none', 'some', 'all'] as const;
export type Reach = (typeof REACHES)[number];

/** Hashes of the groups that contain a routed VIP, widest first: its address family, its pool, and the VIPs with the same BGP rules. */
export type VipGroupHashes = readonly number[];

/**
 * The most gossip tags that say which BGP peers get a host's routes. If more are needed, VIPs are merged into wider groups. A merged
 * group reports its worst VIP, so other hosts keep more routes, never fewer.
 */
export const MAX_REACH_TAGS = 12;

/** Gossip tag: the host has BGP peers. */
export const HAS_BGP_PEERS_TAG = hashText('has bgp peers');
/** Gossip tag: the host's lbd is starting. What its previous process gossiped about its routes may still apply. */
export const STARTING_TAG = hashText('routes starting');
/** Gossip tag: the host's Node was deleted, and the host has no routed VIP. */
export const NODE_DELETED_TAG = hashText('retired');
/** Gossip tag: the host has `[virtual] external_routing` set. */
export const EXTERNAL_ROUTING_TAG = hashText('external routing');

/** Gossip tag: the host should advertise this group of VIPs, but none of its BGP sessions supports their address family. */
export const blockedTag = (scopes: VipGroupHashes): number => hashText(`blocked ${scopes.at(-1)}`);
export const isBlockedIn = ({ hashes }: TagSet, scopes: VipGroupHashes): boolean =>
  hashes.has(blockedTag(scopes));
/** The most gossip tags per host about routes that no BGP session can carry. Further routes look withheld, which only causes a warning. */
export const MAX_BLOCKED_TAGS = 4;

export const familyScope = (family: Family): number => hashText(`routes ${family}`);
export const vipScope = (ip: Ip): number => hashText(`route ${ip}`);

const TAGGED_REACHES = ['down', 'none', 'some'] as const;

export function reachTag(scope: number, reach: Reach): number {
  return mix(scope + REACHES.indexOf(reach));
}

/** Whether the member gossips that not all BGP peers get its routes for the group of VIPs with the hash `scope`. */
export function hasReachTag({ hashes }: TagSet, scope: number): boolean {
  return TAGGED_REACHES.some((reach) => hashes.has(reachTag(scope, reach)));
}

export function reachOf({ hashes }: TagSet, scopes: VipGroupHashes): Reach {
  return TAGGED_REACHES.find((reach) => scopes.some((scope) => hashes.has(reachTag(scope, reach)))) ?? 'all';
}

export type ScopedReach = { readonly scopes: VipGroupHashes; readonly reach: Reach };

/** Encodes which BGP peers get each VIP's route. A group of VIPs with the same result shares one gossip tag; `all` needs none. */
export function reachTags(routes: readonly ScopedReach[]): readonly number[] {
  let depth = routes.reduce((deepest, { scopes }) => Math.max(deepest, scopes.length), 0);
  let tags = reachTagsAt(routes, 0, depth);
  while (tags.length > MAX_REACH_TAGS) tags = reachTagsAt(routes, 0, --depth);
  return tags;
}

function reachTagsAt(routes: readonly ScopedReach[], level: number, depth: number): readonly number[] {
  return [...Map.groupBy(routes, ({ scopes }) => scopes[level])].flatMap(([scope, group]) => {
    const reaches = REACHES.filter((reach) => group.some((route) => route.reach === reach));
    const [worst = 'all'] = reaches;
    if (scope === undefined || worst === 'all') return [];
    return reaches.length > 1 && level + 1 < depth
      ? reachTagsAt(group, level + 1, depth)
      : reachTag(scope, worst);
  });
}

/** How lbd can disappear: by a planned restart, by a crash, or silently, when it hangs or its host fails. */
const EXIT_KINDS = ['restart', 'crash', 'silence'] as const;
export type ExitKind = (typeof EXIT_KINDS)[number];

/** For each kind of exit, how many ms other hosts may wait for this host's lbd to return before they treat the host as gone. */
export type ExitWaits = Readonly<Record<ExitKind, number>>;

/** The wait times for a restarting lbd that gossip can encode; other values are rounded down. The longest covers a watchdog restart. */
const EXIT_WAIT_STEPS_MS = [12_000, 7_000, 4_000, 2_000, 1_000, 700, 400, 200, 100, 0];

const waitTag = (exit: ExitKind, waitMs: number): number => mix(hashText(exit) + waitMs);

function roundedWait(waitMs: number): number {
  return EXIT_WAIT_STEPS_MS.find((step) => step <= waitMs) ?? 0;
}

export function waitTags(waits: ExitWaits): readonly number[] {
  return EXIT_KINDS.map((exit) => waitTag(exit, roundedWait(waits[exit])));
}

/** How many ms other hosts may wait for the member's lbd to return after this kind of exit; undefined if it gossips no wait. */
export function exitWaitMsOf({ hashes }: TagSet, exit: ExitKind): number | undefined {
  return EXIT_WAIT_STEPS_MS.find((waitMs) => hashes.has(waitTag(exit, waitMs)));
}
