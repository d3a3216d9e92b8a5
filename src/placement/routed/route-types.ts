/** What a host knows and decides about a routed VIP. */

import type { ConditionName } from '../conditions.ts';
import type { VipConstraints } from '../types.ts';
import type { EligibleHosts } from './eligible-hosts.ts';
import type { Refusal } from './route-gate.ts';

export type RouteSituation = {
  readonly vip: VipConstraints;
  readonly hosts: EligibleHosts;
  readonly hasGossip: boolean;
  readonly areEndpointsKnown: boolean;
  /** Whether lbd knows that the VIP is in no other host's subnet. */
  readonly isModeKnown: boolean;
  readonly isPooled: boolean;
  readonly isProtectedHere: boolean;
  /** Whether this host has the VIP, and has not withdrawn its route. */
  readonly hasRoute: boolean;
  /** This host's previous decision. Undefined for a new VIP, and after lbd's start. */
  readonly previous: RouteDecision['kind'] | undefined;
  /** Whether this host gossips that it serves the VIPs with these node selectors. */
  readonly confirmsSelectors: boolean;
  /** Whether the forwarding test or the delay has ended that the decision would otherwise wait for. */
  readonly isWaitOver: boolean;
};

export type RouteDecision =
  /** This host serves the VIP. `awaitsBetterHost`: only until such a host has its BGP sessions or its lbd back. */
  | { readonly kind: 'eligible'; readonly awaitsBetterHost: boolean }
  /** It serves a VIP with preferred nodes that has just come to it. The gate applies until it has repeated its forwarding test. */
  | { readonly kind: 'on-trial'; readonly awaitsBetterHost: boolean; readonly maxTestWaitMs?: number }
  /** It has passed that test, and the standbys still serve the VIP for their failback delay. */
  | { readonly kind: 'returned'; readonly awaitsBetterHost: boolean }
  /** It keeps the VIP, because the hosts that rank higher do not pass the gate. */
  | { readonly kind: 'target-refused'; readonly refusal: Refusal }
  /** It gives the VIP up: once another host serves it, after the delay of a label change or failback, or now. */
  | { readonly kind: 'awaits-successor' | 'delayed' | 'ineligible'; readonly ineligibility: ConditionName }
  /** It is eligible, but does not pass the gate. */
  | { readonly kind: 'refused'; readonly refusal: Refusal }
  /** It is eligible, and repeats its forwarding test before it adds the VIP. */
  | { readonly kind: 'testing'; readonly maxTestWaitMs: number }
  /** It leaves the VIP to others, because its BGP sessions are down, or because it does not know its own rank. */
  | { readonly kind: 'no-router' | 'preferred-serves' }
  /** An input is missing, so it neither adds nor removes the VIP (safety rule 10). */
  | { readonly kind: 'endpoints-unknown' | 'labels-unknown' | 'mode-unknown' }
  /** It may not add the VIP, but keeps it if it has it. */
  | { readonly kind: 'no-pool' | 'needed-here' | 'check-fails' };

export const PLACEMENTS = {
  eligible: 'here',
  'on-trial': 'here',
  returned: 'here',
  'target-refused': 'here',
  'awaits-successor': 'here',
  delayed: 'here',
  ineligible: 'elsewhere',
  refused: 'elsewhere',
  testing: 'elsewhere',
  'no-router': 'elsewhere',
  'preferred-serves': 'elsewhere',
  'endpoints-unknown': 'unknown',
  'labels-unknown': 'unknown',
  'mode-unknown': 'unknown',
  'no-pool': 'kept',
  'needed-here': 'kept',
  'check-fails': 'kept',
} as const satisfies Record<RouteDecision['kind'], string>;
