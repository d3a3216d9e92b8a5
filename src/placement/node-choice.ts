/** Matches a VIP's node selectors against a host. `labels` is undefined for a host without a Node, which matches no selector. */

import { type Labels, type LabelsByName, selects } from '../lib/label-selector.ts';
import type { NodeChoice, NodeSelector } from './types.ts';

export function matches({ anyOf }: NodeSelector, labels: Labels | undefined): boolean {
  return labels !== undefined && anyOf.some((selector) => selects(selector, labels));
}

/** The first required selector that the labels do not match; undefined when the host is allowed. */
export function excludingSelector(
  choice: NodeChoice | undefined,
  labels: Labels | undefined,
): NodeSelector | undefined {
  return choice?.required.find((selector) => !matches(selector, labels));
}

export function hasPreferences(choice: NodeChoice | undefined): boolean {
  return choice !== undefined && choice.preferred.length > 0;
}

/** The index of the first preferred selector that the labels match, so 0 is best. Without a match, the number of selectors. */
export function preferenceRank(choice: NodeChoice | undefined, labels: Labels | undefined): number {
  if (choice === undefined) return 0;
  const index = choice.preferred.findIndex((selector) => matches(selector, labels));
  return index < 0 ? choice.preferred.length : index;
}

/** Whether any of `nodes` matches all required selectors. If `nodes` is undefined, all known Nodes are tried. */
export function allowsAnyNode(
  choice: NodeChoice | undefined,
  labels: LabelsByName | undefined,
  nodes?: ReadonlySet<string>,
): boolean {
  if (choice === undefined || choice.required.length === 0) return true;
  const isAllowed = (node: string) => excludingSelector(choice, labels?.get(node)) === undefined;
  return (nodes ?? labels)?.keys().some(isAllowed) === true;
}
