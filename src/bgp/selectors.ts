import type { BgpRuleConfig, PoolConfig } from '../config/types.ts';
import { type Prefix, prefixRange, rangesOverlap } from '../lib/ip.ts';
import {
  anyOfText,
  checkedSelector,
  type Labels,
  type LabelsByName,
  selects,
} from '../lib/label-selector.ts';
import { appliesTo } from '../lib/text/glob.ts';

/** The label selectors of [[bgp.peer]] and [[bgp.advertise]]. Pure. */

/** The labels of this host's Node. Undefined: lbd has not listed the Nodes yet, in this run or an earlier one. */
export type OwnLabels = Labels | 'not-a-node' | undefined;

/** Selectors as the configuration has them, of which one has to match. */
type Selectors = readonly string[];

export function ownLabels(all: LabelsByName | undefined, node: string): OwnLabels {
  return all && (all.get(node) ?? 'not-a-node');
}

/** Whether a `node_selector` allows this host; undefined while that is unknown. A host that is not a node matches no selector. */
export function selectsNode(selectors: Selectors | undefined, labels: OwnLabels): boolean | undefined {
  if (selectors === undefined) return true;
  return labels === undefined ? undefined : labels !== 'not-a-node' && matches(selectors, labels);
}

const matchers = new WeakMap<Selectors, (labels: Labels) => boolean>();

/** Keeps each result, because every peer asks again for thousands of Services after each change. */
export function matches(selectors: Selectors, labels: Labels): boolean {
  const matcher = matchers.get(selectors) ?? matcherOf(selectors);
  return matcher(labels);
}

function matcherOf(selectors: Selectors): (labels: Labels) => boolean {
  const parsed = selectors.map(checkedSelector);
  const results = new WeakMap<Labels, boolean>();
  const matcher = (labels: Labels) => {
    const result = results.get(labels) ?? parsed.some((selector) => selects(selector, labels));
    results.set(labels, result);
    return result;
  };
  matchers.set(selectors, matcher);
  return matcher;
}

/** `node_selector "rack=7" or "rack=8"`. */
export function selectorText(key: 'node_selector' | 'service_selector', selectors: Selectors = []): string {
  return `${key} ${anyOfText(selectors)}`;
}

/** The names of the pools with addresses in an aggregate. */
export function poolsUnder(
  aggregate: Prefix,
  pools: readonly Pick<PoolConfig, 'name' | 'ranges'>[],
): readonly string[] {
  const range = prefixRange(aggregate);
  return pools.flatMap(({ name, ranges }) => (ranges.some((each) => rangesOverlap(each, range)) ? name : []));
}

/**
 * Whether the rule's peers get host routes in place of an aggregate over these pools. Only the configuration decides this. If the
 * labels of Services did, one tenant could turn the aggregate of all others into more routes than a router accepts (safety rule 14).
 * If those of nodes did, the host routes of some nodes would take all traffic from the aggregates of the others.
 */
export function splitsAggregate(
  rule: Pick<BgpRuleConfig, 'serviceSelector' | 'pools'>,
  pools: readonly string[],
): boolean {
  if (rule.serviceSelector === undefined) return false;
  return rule.pools.length === 0 || pools.some((pool) => appliesTo(rule.pools, pool));
}
