import type { NodeChoice, TagSet } from '../types.ts';
import { hashText } from './rank.ts';

/**
 * Gossip tags by which a host confirms that it serves routed VIPs with node selectors. Routed VIPs have no claims, and hosts may see
 * different labels or configuration, so a host leaves such a VIP to another only after that host's confirmation.
 */

/** Tag: the host's serving tags for pools (below: Services) are complete. Without it, a host is assumed to serve every VIP that it may. */
const LISTS_POOLS = hashText('lists node choices of pools');
const LISTS_SERVICES = hashText('lists node choices of services');
/** Applies to pools and to Services separately, so that annotations cannot displace pools. Overflow: the host omits that list. */
export const MAX_SERVING_TAGS = 12;

/** A host's preference rank by its own labels. `unranked`: it serves the VIPs, but no host should withdraw in its favour. */
export type ServingRank = number | 'unranked';

function servingTag({ key }: NodeChoice, rank: ServingRank): number {
  return hashText(`serves ${rank} ${key}`);
}

export function advertisedServing(
  served: readonly (readonly [NodeChoice, ServingRank])[],
): readonly number[] {
  const listOf = (marker: number, isOfService: boolean) => {
    const matching = served.filter(([choice]) => choice.isOfService === isOfService);
    return matching.length > MAX_SERVING_TAGS ? [] : [marker, ...matching.map((each) => servingTag(...each))];
  };
  return [...listOf(LISTS_POOLS, false), ...listOf(LISTS_SERVICES, true)].sort((left, right) => left - right);
}

/** Whether the member confirms that it serves VIPs with these selectors at this rank; undefined if it sends no such tags. */
export function confirmsServing(
  { hashes }: TagSet,
  choice: NodeChoice,
  rank: ServingRank,
): boolean | undefined {
  const isListed = hashes.has(choice.isOfService ? LISTS_SERVICES : LISTS_POOLS);
  return isListed ? hashes.has(servingTag(choice, rank)) : undefined;
}
