/**
 * Gossip tags by which a host confirms that it serves routed VIPs with node selectors. Routed VIPs have no claims, and hosts may see
 * different labels or configuration, so a host leaves such a VIP to another only after that host's confirmation.
 */

import type { NodeChoice, TagSet } from '../types.ts';
import { hashText } from './rank.ts';

/** Gossip flag: the host lists the pool selectors whose routed VIPs it serves. Without it, the host counts as serving all it may. */
const LISTS_POOLS_TAG = hashText('lists node choices of pools');
const LISTS_SERVICES_TAG = hashText('lists node choices of services');
/** The most node selector sets that a host gossips as served, for pools and for Services each. A longer list is not sent at all. */
export const MAX_SERVING_TAGS = 12;

/** The index of the preferred selector that a host matches. `unranked`: it serves the VIPs, but no host should withdraw in its favour. */
export type ServingRank = number | 'unranked';

function servingTag({ key }: NodeChoice, rank: ServingRank): number {
  return hashText(`serves ${rank} ${key}`);
}

export function servingTags(served: readonly (readonly [NodeChoice, ServingRank])[]): readonly number[] {
  const listOf = (marker: number, isOfService: boolean) => {
    const matching = served.filter(([choice]) => choice.isOfService === isOfService);
    return matching.length > MAX_SERVING_TAGS ? [] : [marker, ...matching.map((each) => servingTag(...each))];
  };
  return [...listOf(LISTS_POOLS_TAG, false), ...listOf(LISTS_SERVICES_TAG, true)].sort(
    (left, right) => left - right,
  );
}

/** Whether the member gossips that it serves the routed VIPs with these node selectors, at this rank. Undefined if it sends no list. */
export function confirmsServing(
  { hashes }: TagSet,
  choice: NodeChoice,
  rank: ServingRank,
): boolean | undefined {
  const isListed = hashes.has(choice.isOfService ? LISTS_SERVICES_TAG : LISTS_POOLS_TAG);
  return isListed ? hashes.has(servingTag(choice, rank)) : undefined;
}
