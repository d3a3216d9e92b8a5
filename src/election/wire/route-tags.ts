import type { Family, Ip } from '../../lib/ip.ts';
import type { TagSet } from '../types.ts';
import { hashText, mix } from './rank.ts';

/**
 * Gossip tags that say whether routers learn a routed VIP from a host, and how long they keep its routes without lbd. Only the host
 * knows its own BGP peers, sessions and rules. A host without these tags, such as an older version, is assumed to advertise
 * everything.
 */

/**
 * Which BGP peers get a VIP's route from a host, worst first. `down`: none for now, because its sessions are down or it is not ready.
 * `none`: it has no peer, or its rules withhold the route. `some`: not all configured peers.
 */
export const REACHES = ['down', 'none', 'some', 'all'] as const;
export type Reach = (typeof REACHES)[number];

/** Hashes of the groups that contain a VIP, widest first: its family, its pool, and the VIPs that match the same BGP rules. */
export type Scopes = readonly number[];

/** Overflow: the tags describe wider groups, each by its worst VIP, so other hosts keep more routes, never fewer. */
export const MAX_REACH_TAGS = 12;

/** Tag: the host has BGP peers. */
export const HAS_PEERS = hashText('has bgp peers');
/** Tag: the host's lbd is starting, so the tags of its previous process may still apply. */
export const STARTING = hashText('routes starting');
/** Tag: the host's Node was deleted, and the host has no routed VIP. */
export const RETIRED = hashText('retired');
/** Tag: the host has `[virtual] external_routing` set. */
export const EXTERNAL_ROUTING = hashText('external routing');

/** Tag: the host's rules allow the routes of the narrowest scope, but no BGP session can carry their address family. */
export const blockedTag = (scopes: Scopes): number => hashText(`blocked ${scopes.at(-1)}`);
export const isBlockedIn = ({ hashes }: TagSet, scopes: Scopes): boolean => hashes.has(blockedTag(scopes));
/** Overflow: other hosts consider the remaining routes withheld, which only causes a warning. */
export const MAX_BLOCKED_TAGS = 4;

export const familyScope = (family: Family): number => hashText(`routes ${family}`);
export const vipScope = (ip: Ip): number => hashText(`route ${ip}`);

const TAGGED_REACHES = ['down', 'none', 'some'] as const;

export function reachTag(scope: number, reach: Reach): number {
  return mix(scope + REACHES.indexOf(reach));
}

/** Whether the tags include a reach tag for the scope. */
export function hasReachTag({ hashes }: TagSet, scope: number): boolean {
  return TAGGED_REACHES.some((reach) => hashes.has(reachTag(scope, reach)));
}

export function reachOf({ hashes }: TagSet, scopes: Scopes): Reach {
  return TAGGED_REACHES.find((reach) => scopes.some((scope) => hashes.has(reachTag(scope, reach)))) ?? 'all';
}

export type ScopedReach = { readonly scopes: Scopes; readonly reach: Reach };

/** Returns one tag for each widest group whose VIPs have the same reach. `all` needs no tag. */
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

/** For each kind of exit, how many ms other hosts may wait for this host's lbd to return. */
export type ExitWaits = Readonly<Record<ExitKind, number>>;

/** Tags are hashes, so a wait is rounded down to one of these values. The longest covers systemd's watchdog and the restart. */
const WAITS_MS = [12_000, 7_000, 4_000, 2_000, 1_000, 700, 400, 200, 100, 0];

const waitTag = (exit: ExitKind, waitMs: number): number => mix(hashText(exit) + waitMs);

function roundedWait(waitMs: number): number {
  return WAITS_MS.find((step) => step <= waitMs) ?? 0;
}

export function waitTags(waits: ExitWaits): readonly number[] {
  return EXIT_KINDS.map((exit) => waitTag(exit, roundedWait(waits[exit])));
}

/** The wait in ms that a host advertises for this kind of exit, if it advertises one. */
export function waitOf({ hashes }: TagSet, exit: ExitKind): number | undefined {
  return WAITS_MS.find((waitMs) => hashes.has(waitTag(exit, waitMs)));
}
