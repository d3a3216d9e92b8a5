import type { Node } from '../../../kube/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { compareIps, isSamePrefix, type Prefix, prefixContains, prefixOf } from '../../../lib/ip.ts';

/** Computes the cluster's pod networks by merging the Nodes' podCIDRs, of which there may be 1,000. */
export class PodNetworks {
  #lastPodCidrs: readonly Prefix[] = [];
  #mergedCidrs: readonly Prefix[] = [];

  /** The merged podCIDRs of `nodes`. Returns the same array while nothing changes. */
  of(nodes: Iterable<Pick<Node, 'podNetworks'>>): readonly Prefix[] {
    const podCidrs: Prefix[] = [];
    for (const { podNetworks = [] } of nodes) podCidrs.push(...podNetworks);
    if (isSameList(podCidrs, this.#lastPodCidrs, isSamePrefix)) return this.#mergedCidrs;
    this.#lastPodCidrs = podCidrs;
    const networks = mergePrefixes(podCidrs);
    if (!isSameList(networks, this.#mergedCidrs, isSamePrefix)) this.#mergedCidrs = networks;
    return this.#mergedCidrs;
  }
}

/** Merges prefixes into the fewest that cover the same addresses, in ascending order. */
export function mergePrefixes(prefixes: readonly Prefix[]): readonly Prefix[] {
  const merged: Prefix[] = [];
  for (const prefix of [...prefixes].sort(byNetwork)) {
    const last = merged.at(-1);
    if (last !== undefined && prefixContains(last, prefix.network)) continue;
    merged.push(prefix);
    for (let pair = parentOfLastTwo(merged); pair !== undefined; pair = parentOfLastTwo(merged))
      merged.splice(-2, 2, pair);
  }
  return merged;
}

/** The parent of the last two prefixes, if they are its two halves. */
function parentOfLastTwo(merged: readonly Prefix[]): Prefix | undefined {
  const [first, second] = merged.slice(-2);
  if (first === undefined || second === undefined || first.length !== second.length || first.length === 0)
    return undefined;
  const parent = prefixOf(first.network, first.length - 1);
  return isSamePrefix(parent, prefixOf(second.network, second.length - 1)) ? parent : undefined;
}

/** Sorts IPv4 first, then by address, then the shorter prefix first. */
function byNetwork(left: Prefix, right: Prefix): number {
  return compareIps(left.network, right.network) || left.length - right.length;
}
