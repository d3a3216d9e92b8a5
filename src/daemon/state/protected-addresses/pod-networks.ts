import type { Node } from '../../../kube/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { compareIps, isSamePrefix, type Prefix, prefixContains, prefixOf } from '../../../lib/ip.ts';

/** Computes the cluster's pod networks by merging the Nodes' podCIDRs, of which there may be 1,000. */
export class PodNetworks {
  #parts: readonly Prefix[] = [];
  #networks: readonly Prefix[] = [];

  /** Returns the same array while nothing changes. */
  of(nodes: Iterable<Pick<Node, 'podNetworks'>>): readonly Prefix[] {
    const parts: Prefix[] = [];
    for (const { podNetworks = [] } of nodes) parts.push(...podNetworks);
    if (isSameList(parts, this.#parts, isSamePrefix)) return this.#networks;
    this.#parts = parts;
    const networks = joined(parts);
    if (!isSameList(networks, this.#networks, isSamePrefix)) this.#networks = networks;
    return this.#networks;
  }
}

/** Merges prefixes into the fewest that cover the same addresses, in ascending order. */
export function joined(prefixes: readonly Prefix[]): readonly Prefix[] {
  const found: Prefix[] = [];
  for (const prefix of [...prefixes].sort(byNetwork)) {
    const last = found.at(-1);
    if (last !== undefined && prefixContains(last, prefix.network)) continue;
    found.push(prefix);
    for (let pair = pairOf(found); pair !== undefined; pair = pairOf(found)) found.splice(-2, 2, pair);
  }
  return found;
}

/** The parent of the last two prefixes, if they are its two halves. */
function pairOf(found: readonly Prefix[]): Prefix | undefined {
  const [first, second] = found.slice(-2);
  if (first === undefined || second === undefined || first.length !== second.length || first.length === 0)
    return undefined;
  const whole = prefixOf(first.network, first.length - 1);
  return isSamePrefix(whole, prefixOf(second.network, second.length - 1)) ? whole : undefined;
}

/** Sorts IPv4 first, then by address, then the shorter prefix first. */
function byNetwork(left: Prefix, right: Prefix): number {
  return compareIps(left.network, right.network) || left.length - right.length;
}
