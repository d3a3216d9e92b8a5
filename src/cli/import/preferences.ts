import { MAX_PREFER_SELECTORS } from '../../lib/label-selector.ts';
import {
  covers,
  intersection,
  MAX_SELECTORS,
  type Selection,
  type Selector,
  selectorText,
} from './selectors.ts';

/** A weighted node preference. A node's score is the sum of the weights of all preferences that it matches. */
export type Preference = { readonly weight: number; readonly nodes: Selection };

type ScoredSelector = { readonly score: number; readonly selector: Selector };

export type Ranking = {
  /** The label selectors for the pool's `prefer_nodes`, most preferred first. */
  readonly selectors: readonly string[];
  /** A warning text on how `selectors` ranks nodes differently from the source's weights; undefined if both give the same order. */
  readonly difference: string | undefined;
};

/**
 * Converts weighted node preferences to `prefer_nodes`, among the `allowedNodes` nodes. lbd ranks a node by the first selector that
 * matches, so each combination of preferences becomes a selector, sorted by total weight.
 */
export function rankingOf(preferences: readonly Preference[], allowedNodes: Selection): Ranking {
  const relevantPreferences = preferences.filter(
    ({ nodes }) => !covers(nodes, allowedNodes) && intersection(nodes, allowedNodes)?.length !== 0,
  );
  const combinations = combinationsOf(relevantPreferences);
  if (combinations !== undefined && combinations.length <= MAX_PREFER_SELECTORS) {
    const hasTie = new Set(combinations.map(({ score }) => score)).size < combinations.length;
    const difference = hasTie ? 'where nodes have the same score, lbd prefers the earlier entry' : undefined;
    return { selectors: combinations.map(({ selector }) => selectorText(selector)), difference };
  }
  const byWeight = sortByScore(
    relevantPreferences.flatMap(({ weight, nodes }) =>
      nodes.map((selector) => ({ score: weight, selector })),
    ),
  );
  return {
    selectors: byWeight.slice(0, MAX_PREFER_SELECTORS).map(({ selector }) => selectorText(selector)),
    difference: `the sums of weights need more than ${MAX_PREFER_SELECTORS} entries, so only the highest weight of a node counts, among the ${MAX_PREFER_SELECTORS} highest`,
  };
}

/** Lists every combination of preferences with its total weight. Returns undefined if there are too many. */
function combinationsOf(preferences: readonly Preference[]): readonly ScoredSelector[] | undefined {
  let scoredSelectors: readonly ScoredSelector[] = [{ score: 0, selector: [] }];
  for (const { weight, nodes } of preferences) {
    if (scoredSelectors.length * (nodes.length + 1) > MAX_SELECTORS) return undefined;
    const extended = scoredSelectors.flatMap(({ score, selector }) =>
      (intersection([selector], nodes) ?? []).map((both) => ({ score: score + weight, selector: both })),
    );
    scoredSelectors = sortByScore([...scoredSelectors, ...extended]);
  }
  return scoredSelectors.filter(({ selector }) => selector.length > 0);
}

/** Sorts node selectors by descending score, and drops each that matches only nodes which an earlier one matches. */
function sortByScore(scoredSelectors: readonly ScoredSelector[]): readonly ScoredSelector[] {
  const sorted = scoredSelectors.toSorted((left, right) => right.score - left.score);
  return sorted.filter(
    ({ selector }, index) =>
      !sorted.slice(0, index).some((earlier) => covers([earlier.selector], [selector])),
  );
}
