import type { NodeChoice } from '../types.ts';
import { hashText } from './rank.ts';
import type { Unready } from './unready.ts';

/**
 * Tags by which a host confirms that it serves routed VIPs that have label selectors. Routed VIPs have no claims, and hosts' copies of
 * labels and configuration may differ. So a host leaves such a VIP to another one only on that host's own word.
 */

/** The host has routed VIPs with selectors, and its tags list all that it serves. Without it, a host is taken to serve what it may. */
const LISTS_CHOICES = hashText('lists node choices');
/** Overflow: the host sends no tags. */
export const MOST_SERVING_TAGS = 16;

/** `rank`: the host's preference rank by its own labels. */
export function servingTag({ key }: NodeChoice, rank: number): number {
  return hashText(`serves ${rank} ${key}`);
}

export function advertisedServing(tags: ReadonlySet<number>): readonly number[] {
  return tags.size > MOST_SERVING_TAGS ? [] : [LISTS_CHOICES, ...tags].sort((left, right) => left - right);
}

/** Whether the member says that it serves VIPs of this choice at this rank; undefined when it sends no such tags. */
export function saysItServes({ hashes }: Unready, choice: NodeChoice, rank: number): boolean | undefined {
  return hashes?.has(LISTS_CHOICES) === true ? hashes.has(servingTag(choice, rank)) : undefined;
}
