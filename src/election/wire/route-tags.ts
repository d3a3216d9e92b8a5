import type { Family, Ip } from '../../lib/ip.ts';
import type { TagSet } from '../types.ts';
import { hashText, mix } from './rank.ts';

/**
 * Tags by which a host says whether routers would learn a routed VIP from it, and how long they keep its routes without lbd. Having a VIP
 * does not make it reachable, and only the host itself knows its peers, sessions and rules. A host without these tags, as a released lbd,
 * is taken to advertise everything.
 */

/**
 * Which peers get the route when the host serves the VIP, worst first. `down`: none for now, because its sessions are down or it is not
 * ready. `none`: it has no peer, or its rules withhold the route. `some`: the configuration has peers that do not get it from this host.
 */
export const REACHES = ['down', 'none', 'some', 'all'] as const;
export type Reach = (typeof REACHES)[number];

/** The hashes of the groups that contain a VIP, the widest first: its family, its pool, and the VIPs that match the same rules. */
export type Scopes = readonly number[];

/** Overflow: the tags describe wider groups, each by its worst VIP. So other hosts keep more routes, never fewer. */
export const MAX_REACH_TAGS = 12;

/** The host has BGP peers of its own. */
export const HAS_PEERS = hashText('has bgp peers');
/** Its lbd has started and is not ready yet, so what its previous lbd said may still hold. */
export const STARTING = hashText('routes starting');
/** Its Node was deleted, and it has no routed VIP. */
export const RETIRED = hashText('retired');
/** It has `[virtual] external_routing`. */
export const EXTERNAL_ROUTING = hashText('external routing');

/** Its rules allow the routes of the narrowest of these scopes, but no session can carry their address family. */
export const blockedTag = (scopes: Scopes): number => hashText(`blocked ${scopes.at(-1)}`);
export const isBlockedIn = ({ hashes }: TagSet, scopes: Scopes): boolean => hashes.has(blockedTag(scopes));
/** Overflow: other hosts take the remaining routes for withheld, which is only a warning. */
export const MAX_BLOCKED_TAGS = 4;

export const familyScope = (family: Family): number => hashText(`routes ${family}`);
export const vipScope = (ip: Ip): number => hashText(`route ${ip}`);

const LISTED = ['down', 'none', 'some'] as const;

export function reachTag(scope: number, reach: Reach): number {
  return mix(scope + REACHES.indexOf(reach));
}

/** Whether any of `tags` is about the scope. */
export function mentions({ hashes }: TagSet, scope: number): boolean {
  return LISTED.some((reach) => hashes.has(reachTag(scope, reach)));
}

export function reachOf({ hashes }: TagSet, scopes: Scopes): Reach {
  return LISTED.find((reach) => scopes.some((scope) => hashes.has(reachTag(scope, reach)))) ?? 'all';
}

export type ScopedReach = { readonly scopes: Scopes; readonly reach: Reach };

/** One tag for each widest group whose VIPs have the same reach. `all` needs none. */
export function reachTags(routes: readonly ScopedReach[]): readonly number[] {
  let depth = routes.reduce((most, { scopes }) => Math.max(most, scopes.length), 0);
  let tags = tagsOf(routes, 0, depth);
  while (tags.length > MAX_REACH_TAGS) tags = tagsOf(routes, 0, --depth);
  return tags;
}

function tagsOf(routes: readonly ScopedReach[], level: number, depth: number): readonly number[] {
  return [...Map.groupBy(routes, ({ scopes }) => scopes[level])].flatMap(([scope, group]) => {
    const found = REACHES.filter((reach) => group.some((route) => route.reach === reach));
    const [worst = 'all'] = found;
    if (scope === undefined || worst === 'all') return [];
    return found.length > 1 && level + 1 < depth ? tagsOf(group, level + 1, depth) : reachTag(scope, worst);
  });
}

/** How lbd can disappear: by a planned restart, by a crash, or without a word, as when it hangs or its host fails. */
const ENDS = ['restart', 'crash', 'silence'] as const;
export type End = (typeof ENDS)[number];

/** How long other hosts may wait for the host's lbd to return, in ms. */
export type Waits = Readonly<Record<End, number>>;

/** Tags are hashes, so a wait is rounded down to one of these. The longest covers systemd's watchdog and the start after it. */
const WAITS_MS = [12_000, 7_000, 4_000, 2_000, 1_000, 700, 400, 200, 100, 0];

const waitTag = (end: End, waitMs: number): number => mix(hashText(end) + waitMs);

function roundedWait(waitMs: number): number {
  return WAITS_MS.find((step) => step <= waitMs) ?? 0;
}

export function waitTags(waits: Waits): readonly number[] {
  return ENDS.map((end) => waitTag(end, roundedWait(waits[end])));
}

/** Undefined when the host does not say. */
export function waitOf({ hashes }: TagSet, end: End): number | undefined {
  return WAITS_MS.find((waitMs) => hashes.has(waitTag(end, waitMs)));
}
