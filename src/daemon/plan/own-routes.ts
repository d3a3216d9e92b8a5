import { excludingSelector, preferenceRank } from '../../election/ownership/node-choice.ts';
import type { NodeChoice, Wanted } from '../../election/types.ts';
import {
  blockedTag,
  EXTERNAL_ROUTING,
  MAX_BLOCKED_TAGS,
  RETIRED,
  type Reach,
  reachTags,
  type ScopedReach,
  vipScope,
} from '../../election/wire/route-tags.ts';
import { advertisedServing } from '../../election/wire/serving-tags.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import type { EligibleHosts, RouteClass } from '../state/eligible-hosts.ts';
import type { RoutingFault } from '../state/hosts/outage-watch.ts';

/** Computes the gossip tags that tell other hosts which routed VIPs this host serves, and to which BGP peers. Pure. */

export type OwnRoutes = {
  /** The node selectors whose VIPs this host serves (`serving-tags.ts`). Absent if no routed VIP has selectors. */
  readonly serving?: readonly number[];
  /** Which BGP peers get this host's routes (`route-tags.ts`). Absent if there are no routed VIPs. */
  readonly routeTags?: readonly number[];
  /** The BGP sessions for at least one routed VIP are down. */
  readonly isAnyDown?: boolean;
};

type Facts = {
  readonly wanted: Pick<Wanted, 'addresses'>;
  readonly fault?: RoutingFault | undefined;
  readonly isHeld?: ((ip: Ip) => boolean) | undefined;
};

/** The reach to advertise for a VIP that this host declines to add, for a reason that other hosts cannot see. */
const HESITATIONS: Partial<Record<DesiredRoutedVip['placement'], Reach>> = { unknown: 'down', kept: 'none' };

export function* ownRoutes(
  routed: readonly DesiredRoutedVip[],
  { snapshot: { self, rules, classes } }: EligibleHosts,
  { wanted, fault, isHeld }: Facts,
): Steps<OwnRoutes> {
  if (routed.length === 0) return {};
  const choices = new Map<NodeChoice, Set<'served' | 'left' | 'lacking'>>();
  /** One entry per route class, plus one for each VIP that this host declines to add. */
  const reaches = new Map<RouteClass | Ip, ScopedReach>();
  const blocked = new Set<RouteClass>();
  yield* eachInSteps(routed, ({ ip, placement }) => {
    const { choice, rule } = wanted.addresses.get(ip) ?? {};
    // An `[[address]]` with a failing health check is reported by separate tags.
    const hesitation = rule !== undefined && placement === 'kept' ? undefined : HESITATIONS[placement];
    const stays = hesitation !== undefined && isHeld?.(ip) === true;
    const known = classes?.get(ip);
    // Prefer the live session state: `fault` is polled, so it may still be `down` after a session has recovered.
    const isUp = known?.isUp ?? fault !== 'down';
    const isWanted = placement === 'here' || stays;
    const state = isWanted && isUp ? 'served' : isWanted || hesitation ? 'lacking' : 'left';
    if (choice !== undefined) choices.set(choice, (choices.get(choice) ?? new Set()).add(state));
    if (known === undefined) return;
    if (known.isBlocked && blocked.size < MAX_BLOCKED_TAGS) blocked.add(known);
    const reach = known.isUp ? known.peers : 'down';
    const isWorse = hesitation !== undefined && !stays && reach !== 'down' && reach !== hesitation;
    if (isWorse) reaches.set(ip, { scopes: [...known.scopes, vipScope(ip)], reach: hesitation });
    else if (!reaches.has(known)) reaches.set(known, { scopes: known.scopes, reach });
  });
  const labels = rules.labels?.get(self.node);
  // One tag covers all VIPs with the same selectors, and older versions ignore per-VIP tags. So none of the VIPs may be missing.
  const served = [...choices].flatMap(([choice, all]) => {
    const isSelected = rules.labels === undefined || excludingSelector(choice, labels) === undefined;
    const isServed = all.has('served') && !all.has('lacking') && isSelected;
    return isServed
      ? [[choice, fault === 'no-peer' ? 'unranked' : preferenceRank(choice, labels)] as const]
      : [];
  });
  // Without Node labels this host does not know its rank. If it omits the list, other hosts use the labels that they know.
  const isListed = choices.size > 0 && (rules.labels !== undefined || served.length < choices.size);
  const all = [...reaches.values()];
  return {
    ...(isListed && { serving: advertisedServing(served) }),
    routeTags: [
      ...reachTags(all),
      ...blocked.values().map(({ scopes }) => blockedTag(scopes)),
      ...(self.tags.isRetired ? [RETIRED] : []),
      ...(self.tags.hasExternalRouting ? [EXTERNAL_ROUTING] : []),
    ],
    isAnyDown: all.some(({ reach }) => reach === 'down'),
  };
}
