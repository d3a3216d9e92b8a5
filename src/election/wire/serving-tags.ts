import type { NodeChoice, TagSet } from '../types.ts';
import { hashText } from './rank.ts';

/**
 * Tags by which a host confirms that it serves routed VIPs that have label selectors. Routed VIPs have no claims, and hosts' copies of
 * labels and configuration may differ. So a host leaves such a VIP to another one only on that host's own word.
 */

/** The host's tags cover all choices of pools, or of Services. Without that tag, a host is taken to serve what it may. */
const LISTS_POOLS = hashText('lists node choices of pools');
const LISTS_SERVICES = hashText('lists node choices of services');
/** For each of the two lists, so that annotations cannot displace pools. Overflow: the host does not send that list. */
export const MOST_SERVING_TAGS = 12;

/** The host's preference rank by its own labels. `unranked`: it has the VIPs, but no host should yield to it by preference. */
export type ServingRank = number | 'unranked';

function servingTag({ key }: NodeChoice, rank: ServingRank): number {
  return hashText(`serves ${rank} ${key}`);
}

export function advertisedServing(
  served: readonly (readonly [NodeChoice, ServingRank])[],
): readonly number[] {
  const listOf = (marker: number, isOfService: boolean) => {
    const own = served.filter(([choice]) => choice.isOfService === isOfService);
    return own.length > MOST_SERVING_TAGS ? [] : [marker, ...own.map((each) => servingTag(...each))];
  };
  return [...listOf(LISTS_POOLS, false), ...listOf(LISTS_SERVICES, true)].sort((left, right) => left - right);
}

/** Whether the member says that it serves VIPs of this choice at this rank; undefined when it sends no such tags. */
export function saysItServes({ hashes }: TagSet, choice: NodeChoice, rank: ServingRank): boolean | undefined {
  const isListed = hashes.has(choice.isOfService ? LISTS_SERVICES : LISTS_POOLS);
  return isListed ? hashes.has(servingTag(choice, rank)) : undefined;
}
