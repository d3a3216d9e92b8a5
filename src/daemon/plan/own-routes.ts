/** Computes what this host gossips about its routed VIPs: which it serves, and to which BGP peers. A tag is a hash in gossip. Pure. */

import { excludingSelector, preferenceRank } from '../../election/ownership/node-choice.ts';
import type { NodeChoice, Wanted } from '../../election/types.ts';
import {
  blockedTag,
  EXTERNAL_ROUTING_TAG,
  MAX_BLOCKED_TAGS,
  NODE_DELETED_TAG,
  type Reach,
  reachTags,
  type ScopedReach,
  vipScope,
} from '../../election/wire/route-tags.ts';
import { servingTags } from '../../election/wire/serving-tags.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import type { EligibleHosts, RouteClass } from '../state/eligible-hosts.ts';
import type { RoutingFault } from '../state/hosts/outage-watch.ts';

export type OwnRouteTags = {
  /** One gossiped hash for each node selector whose VIPs this host serves (`serving-tags.ts`). Absent if no routed VIP has selectors. */
  readonly serving?: readonly number[];
  /** Gossiped hashes that say which BGP peers get this host's routes (`route-tags.ts`). Absent if there are no routed VIPs. */
  readonly routeTags?: readonly number[];
  /** The BGP sessions for at least one routed VIP are down. */
  readonly hasRoutesDown?: boolean;
};

type OwnRouteInputs = {
  readonly wanted: Pick<Wanted, 'addresses'>;
  readonly fault?: RoutingFault | undefined;
  readonly isHeld?: ((ip: Ip) => boolean) | undefined;
};

/** The route state to gossip for a VIP that this host is eligible for but does not add. Other hosts would assume that it does. */
const DECLINED_REACH: Partial<Record<DesiredRoutedVip['placement'], Reach>> = {
  unknown: 'down',
  kept: 'none',
};

export function* ownRouteTags(
  routed: readonly DesiredRoutedVip[],
  { snapshot: { self, rules, routeClasses } }: EligibleHosts,
  { wanted, fault, isHeld }: OwnRouteInputs,
): Steps<OwnRouteTags> {
  if (routed.length === 0) return {};
  const bySelector = new Map<NodeChoice, Set<'served' | 'left' | 'lacking'>>();
  /** Which BGP peers get this host's routes. One entry per group of VIPs with the same BGP rules, and one per VIP that is not added. */
  const reaches = new Map<RouteClass | Ip, ScopedReach>();
  const blockedClasses = new Set<RouteClass>();
  yield* eachInSteps(routed, ({ ip, placement }) => {
    const { choice, rule } = wanted.addresses.get(ip) ?? {};
    // An `[[address]]` whose health check fails needs no entry here. Other hosts learn of that from the gossiped check state.
    const declinedReach = rule !== undefined && placement === 'kept' ? undefined : DECLINED_REACH[placement];
    const isKept = declinedReach !== undefined && isHeld?.(ip) === true;
    const routeClass = routeClasses?.get(ip);
    // Use the live BGP session state if known: `fault` is polled, so it may still be `down` after a session has recovered.
    const isUp = routeClass?.isUp ?? fault !== 'down';
    const isWanted = placement === 'here' || isKept;
    const state = isWanted && isUp ? 'served' : isWanted || declinedReach ? 'lacking' : 'left';
    if (choice !== undefined) bySelector.set(choice, (bySelector.get(choice) ?? new Set()).add(state));
    if (routeClass === undefined) return;
    if (routeClass.isBlocked && blockedClasses.size < MAX_BLOCKED_TAGS) blockedClasses.add(routeClass);
    const reach = routeClass.isUp ? routeClass.peers : 'down';
    const isWorse = declinedReach !== undefined && !isKept && reach !== 'down' && reach !== declinedReach;
    if (isWorse) reaches.set(ip, { scopes: [...routeClass.scopes, vipScope(ip)], reach: declinedReach });
    else if (!reaches.has(routeClass)) reaches.set(routeClass, { scopes: routeClass.scopes, reach });
  });
  const labels = rules.labels?.get(self.node);
  // Gossip a node selector as served only if this host serves all of its VIPs. Older versions cannot read exceptions for single VIPs.
  const served = [...bySelector].flatMap(([choice, all]) => {
    const isSelected = rules.labels === undefined || excludingSelector(choice, labels) === undefined;
    const isServed = all.has('served') && !all.has('lacking') && isSelected;
    return isServed
      ? [[choice, fault === 'no-peer' ? 'unranked' : preferenceRank(choice, labels)] as const]
      : [];
  });
  // Without Node labels, this host does not know its `prefer_nodes` rank. Gossip no list then, so that other hosts compute the rank.
  const includesServing =
    bySelector.size > 0 && (rules.labels !== undefined || served.length < bySelector.size);
  const all = [...reaches.values()];
  return {
    ...(includesServing && { serving: servingTags(served) }),
    routeTags: [
      ...reachTags(all),
      ...blockedClasses.values().map(({ scopes }) => blockedTag(scopes)),
      ...(self.tags.isRetired ? [NODE_DELETED_TAG] : []),
      ...(self.tags.hasExternalRouting ? [EXTERNAL_ROUTING_TAG] : []),
    ],
    hasRoutesDown: all.some(({ reach }) => reach === 'down'),
  };
}
