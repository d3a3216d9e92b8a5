/** Evaluates the label selectors of `[[bgp.peer]]` and `[[bgp.advertise]]`. */

import type { BgpRuleConfig, PoolConfig } from '../config/types.ts';
import { type Prefix, prefixRange, rangesOverlap } from '../lib/ip.ts';
import {
  anyOfText,
  type Labels,
  type LabelsByName,
  parseValidSelector,
  selects,
} from '../lib/label-selector.ts';
import { appliesTo } from '../lib/text/glob.ts';

/** The labels of this host's Node; undefined if lbd has never listed the Nodes, in this run or an earlier run. */
export type OwnLabels = Labels | 'not-a-node' | undefined;

/** Alternative selectors from the configuration. At least one must match. */
type Selectors = readonly string[];

export function ownLabels(labelsByNode: LabelsByName | undefined, node: string): OwnLabels {
  return labelsByNode && (labelsByNode.get(node) ?? 'not-a-node');
}

/** Whether a `node_selector` matches this host; undefined while the labels are unknown. A host that is not a node never matches. */
export function selectsNode(selectors: Selectors | undefined, labels: OwnLabels): boolean | undefined {
  if (selectors === undefined) return true;
  return labels === undefined ? undefined : labels !== 'not-a-node' && matchesAnySelector(selectors, labels);
}

const matcherCache = new WeakMap<Selectors, (labels: Labels) => boolean>();

/** Whether any selector matches the labels. Cached, because thousands of Services are matched for every peer after each change. */
export function matchesAnySelector(selectors: Selectors, labels: Labels): boolean {
  const matcher = matcherCache.get(selectors) ?? matcherOf(selectors);
  return matcher(labels);
}

function matcherOf(selectors: Selectors): (labels: Labels) => boolean {
  const parsed = selectors.map(parseValidSelector);
  const results = new WeakMap<Labels, boolean>();
  const matcher = (labels: Labels) => {
    const result = results.get(labels) ?? parsed.some((selector) => selects(selector, labels));
    results.set(labels, result);
    return result;
  };
  matcherCache.set(selectors, matcher);
  return matcher;
}

/** Formats a setting for messages: `node_selector "rack=7" or "rack=8"`. */
export function selectorText(key: 'node_selector' | 'service_selector', selectors: Selectors = []): string {
  return `${key} ${anyOfText(selectors)}`;
}

/** The names of the pools with addresses in an aggregate. */
export function poolsInAggregate(
  aggregate: Prefix,
  pools: readonly Pick<PoolConfig, 'name' | 'ranges'>[],
): readonly string[] {
  const range = prefixRange(aggregate);
  return pools.flatMap(({ name, ranges }) => (ranges.some((each) => rangesOverlap(each, range)) ? name : []));
}

/**
 * Whether the rule's peers get host routes instead of an aggregate of these pools. This must depend only on the configuration. If it
 * depended on Service labels, one tenant could split a shared aggregate into more routes than a router accepts (safety rule 14). If
 * it depended on Node labels, some nodes' host routes would draw all traffic from the other nodes' aggregates.
 */
export function splitsAggregate(
  rule: Pick<BgpRuleConfig, 'serviceSelector' | 'pools'>,
  pools: readonly string[],
): boolean {
  if (rule.serviceSelector === undefined) return false;
  return rule.pools.length === 0 || pools.some((pool) => appliesTo(rule.pools, pool));
}
