/**
 * The facts that say whether routers learn a routed VIP from a host, and how long they keep its routes without lbd. Only the host
 * knows its own BGP peers, sessions and rules. A host without these facts is assumed to advertise everything.
 *
 * Standbys may wait for a host's lbd for a part of the time for which its routers keep the routes (`bgp/retention.ts`,
 * `STANDBY_WAIT_FRACTION`), rounded down to `EXIT_WAITS_MS`. That gives:
 *
 *   its lbd                         default `hold_time`               `bfd = "300ms"`                     BIRD or FRR advertises
 *   restarts                        7 s                               2 s                                 12 s
 *   crashes                         7 s; 0 without graceful restart   0.7 s; 0 without graceful restart   12 s
 *   is silent, the kernel answers   4 s                               0.7 s                               12 s
 *   is unreachable with its host    1 s                               0.7 s                               1 s
 */

import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import type { NodeChoice, Outage } from '../types.ts';
import type { FactSet } from './fact-set.ts';
import { EXIT_WAITS_MS, type Facts, type OwnFacts, SETS } from './facts.ts';

/**
 * Which BGP peers get a VIP's route from a host, worst first. `down`: none for now, because its sessions are down or it is not ready.
 * `none`: it has no peer, or its rules withhold the route. `some`: not all configured peers.
 */
export const REACHES = ['down', 'none', 'some', 'all'] as const;
export type Reach = (typeof REACHES)[number];

/** The groups that contain a routed VIP, widest first: its address family, its pool, and the VIPs with the same BGP rules. */
export type Scopes = readonly string[];
export type ScopedReach = { readonly scopes: Scopes; readonly reach: Reach };

export const familyScope = (family: Family): string => `routes ${family}`;
export const vipScope = (ip: Ip): string => `route ${ip}`;

/** The member's scopes for each of `REACHES`. `all` needs none. */
export function reachSets(facts: Facts): readonly (FactSet | undefined)[] {
  return [facts.routesDown, facts.routesToNoPeer, facts.routesToSomePeers];
}

export function reachOf(facts: Facts, scopes: Scopes): Reach {
  const sets = reachSets(facts);
  return REACHES.find((_, index) => scopes.some((scope) => sets[index]?.has(scope))) ?? 'all';
}

/**
 * Says which BGP peers get each VIP's route. A group of VIPs with the same result shares one entry. If there are too many, VIPs are
 * merged into wider groups. A merged group reports its worst VIP, so other hosts keep more routes, never fewer.
 */
export function reachFacts(routes: readonly ScopedReach[]): OwnFacts {
  let depth = routes.reduce((deepest, { scopes }) => Math.max(deepest, scopes.length), 0);
  let entries = entriesAt(routes, 0, depth);
  while (entries.length > SETS.routesToNoPeer.max) entries = entriesAt(routes, 0, --depth);
  const scopesWith = (wanted: Reach) =>
    entries.flatMap(({ scope, reach }) => (reach === wanted ? scope : []));
  return {
    routesDown: scopesWith('down'),
    routesToNoPeer: scopesWith('none'),
    routesToSomePeers: scopesWith('some'),
  };
}

type ReachEntry = { readonly scope: string; readonly reach: Reach };

function entriesAt(routes: readonly ScopedReach[], level: number, depth: number): readonly ReachEntry[] {
  return [...Map.groupBy(routes, ({ scopes }) => scopes[level])].flatMap(([scope, group]) => {
    const reaches = REACHES.filter((reach) => group.some((route) => route.reach === reach));
    const [reach = 'all'] = reaches;
    if (scope === undefined || reach === 'all') return [];
    return reaches.length > 1 && level + 1 < depth ? entriesAt(group, level + 1, depth) : { scope, reach };
  });
}

/** Why no traffic for routed VIPs of this address family reaches the member; undefined if it does. */
export function outageOf({ outage }: Facts, family: Family): Outage | undefined {
  return outage === 'no-ipv6' && family === 'v4' ? undefined : outage;
}

/** How lbd can disappear: by a planned restart, by a crash, or silently, when it hangs or its host fails. */
export type ExitKind = 'restart' | 'crash' | 'silence';
/** For each kind of exit, how many ms other hosts may wait for this host's lbd to return before they treat the host as gone. */
export type ExitWaits = Readonly<Record<ExitKind, number>>;

/** The waits, rounded down to values that gossip can encode. */
export function waitFacts({ restart, crash, silence }: ExitWaits): OwnFacts {
  const rounded = (waitMs: number) => EXIT_WAITS_MS.find((step) => step <= waitMs) ?? 0;
  return { restartWaitMs: rounded(restart), crashWaitMs: rounded(crash), silenceWaitMs: rounded(silence) };
}

/** The index of the preferred selector that a host matches. `unranked`: it serves the VIPs, but no host should withdraw in its favour. */
export type ServingRank = number | 'unranked';

/**
 * Confirms that this host serves the routed VIPs with these node selectors. Routed VIPs have no claims, and hosts may see different
 * labels or configuration, so a host leaves such a VIP to another only after that host's confirmation.
 */
export function servingFacts(served: readonly (readonly [NodeChoice, ServingRank])[]): OwnFacts {
  const listOf = (wanted: boolean) =>
    served.flatMap(([{ key, isOfService }, rank]) => (isOfService === wanted ? `${rank} ${key}` : []));
  return { servedPoolSelectors: listOf(false), servedServiceSelectors: listOf(true) };
}

/** Whether the member serves the routed VIPs with these node selectors, at this rank. Undefined if it does not say. */
export function confirmsServing(facts: Facts, choice: NodeChoice, rank: ServingRank): boolean | undefined {
  const served = choice.isOfService ? facts.servedServiceSelectors : facts.servedPoolSelectors;
  return served?.isPartial ? undefined : served?.has(`${rank} ${choice.key}`);
}

/** A routed VIP with node selectors. `isLocal`: only hosts with an endpoint serve it. */
export type SelectedVip = { readonly ip: Ip; readonly choice: NodeChoice; readonly isLocal: boolean };

/**
 * Says which VIPs this host serves as a standby. Its confirmation of their selectors is not enough: a standby also confirms them if
 * it only has the pod of one `Local` Service. `Cluster` VIPs share an entry, unless one of them is `left` to other hosts. All VIPs
 * do if there are too many, and other hosts then assume that this one serves all that it could.
 */
export function standbyFacts(served: readonly SelectedVip[], left: readonly SelectedVip[]): OwnFacts {
  const split = new Set(left.map(groupOf));
  const exact = new Set(
    served.map((vip) => (vip.isLocal || split.has(groupOf(vip)) ? vipScope(vip.ip) : groupOf(vip))),
  );
  return {
    standbyRoutes: [...(exact.size <= SETS.standbyRoutes.max ? exact : new Set(served.map(groupOf)))],
  };
}

/** Whether a standby that confirms the VIP's selectors serves this VIP. Without a whole list, it is assumed to. */
export function servesAsStandby({ standbyRoutes }: Facts, vip: SelectedVip): boolean {
  if (standbyRoutes === undefined || standbyRoutes.isPartial) return true;
  return standbyRoutes.has(groupOf(vip)) || standbyRoutes.has(vipScope(vip.ip));
}

function groupOf({ ip, choice, isLocal }: SelectedVip): string {
  return `${isLocal ? 'Local' : 'Cluster'} ${familyOf(ip)} ${choice.key}`;
}
