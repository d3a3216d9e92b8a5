/** Computes what this host gossips about its routed VIPs: which it serves, and to which BGP peers. Pure. */

import type { Wanted } from '../../election/types.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import type { OwnFacts } from '../../placement/facts/facts.ts';
import {
  type Reach,
  reachFacts,
  type ScopedReach,
  type SelectedVip,
  servingFacts,
  standbyFacts,
  vipScope,
} from '../../placement/facts/routes.ts';
import { excludingSelector, preferenceRank } from '../../placement/node-choice.ts';
import type { EligibleHosts, RouteClass } from '../../placement/routed/eligible-hosts.ts';
import type { NodeChoice } from '../../placement/types.ts';
import type { RoutingFault } from '../state/hosts/outage-watch.ts';
import type { PlacedVip } from './routed-vips.ts';

export type OwnRouteFacts = {
  /** Absent if there are no routed VIPs. */
  readonly routeFacts?: OwnFacts;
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

export function* ownRouteFacts(
  routed: readonly PlacedVip[],
  { snapshot: { self, rules, routeClasses } }: EligibleHosts,
  { wanted, fault, isHeld }: OwnRouteInputs,
): Steps<OwnRouteFacts> {
  if (routed.length === 0) return {};
  const bySelector = new Map<NodeChoice, Set<'served' | 'left' | 'lacking'>>();
  /** Which BGP peers get this host's routes. One entry per group of VIPs with the same BGP rules, and one per VIP that is not added. */
  const reaches = new Map<RouteClass | Ip, ScopedReach>();
  const blockedScopes = new Set<string>();
  const standbyVips = { served: [] as SelectedVip[], left: [] as SelectedVip[] };
  const labels = rules.labels?.get(self.node);
  yield* eachInSteps(routed, ({ ip, decision, placement, heldBack }) => {
    const { choice, rule, nodes } = wanted.addresses.get(ip) ?? {};
    // An `[[address]]` whose health check fails needs no entry here. Other hosts learn of that from the gossiped check state.
    const keptReach = rule !== undefined && placement === 'kept' ? undefined : DECLINED_REACH[placement];
    const declinedReach = heldBack === 'refused' ? 'none' : keptReach;
    const isKept = keptReach !== undefined && isHeld?.(ip) === true;
    const routeClass = routeClasses?.get(ip);
    // Use the live BGP session state if known: `fault` is polled, so it may still be `down` after a session has recovered.
    const isUp = routeClass?.isUp ?? fault !== 'down';
    const isWanted = placement === 'here' || isKept;
    const state = isWanted && isUp ? 'served' : isWanted || declinedReach || heldBack ? 'lacking' : 'left';
    if (choice !== undefined) bySelector.set(choice, (bySelector.get(choice) ?? new Set()).add(state));
    if (choice !== undefined && state !== 'lacking' && preferenceRank(choice, labels) > 0)
      standbyVips[state].push({
        ip,
        choice,
        isLocal: nodes !== undefined || decision === 'endpoints-unknown',
      });
    if (routeClass === undefined) return;
    if (routeClass.isBlocked) blockedScopes.add(routeClass.key);
    const reach = routeClass.isUp ? routeClass.peers : 'down';
    const isWorse = declinedReach !== undefined && !isKept && reach !== 'down' && reach !== declinedReach;
    if (isWorse) reaches.set(ip, { scopes: [...routeClass.scopes, vipScope(ip)], reach: declinedReach });
    else if (!reaches.has(routeClass)) reaches.set(routeClass, { scopes: routeClass.scopes, reach });
  });
  // Gossip a node selector as served only if this host lacks none of the VIPs that it should serve.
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
  const routeFacts = {
    ...(includesServing && servingFacts(served)),
    ...standbyFacts(standbyVips.served, standbyVips.left),
    ...reachFacts([...reaches.values()]),
    blockedRoutes: [...blockedScopes],
    isRetired: self.facts.isRetired,
    hasExternalRouting: self.facts.hasExternalRouting,
  };
  return { routeFacts };
}
