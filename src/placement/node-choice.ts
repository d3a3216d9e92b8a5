/** Matches a VIP's node selectors against a host. `labels` is undefined for a host without a Node, which matches no selector. */

import { type Labels, type LabelsByName, selects } from '../lib/label-selector.ts';
import type { NodeChoice, NodeRules, NodeSelector, TextContext, VipConstraints } from './types.ts';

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

export function notSelectedText({ host: { node = '' }, vip, rules }: TextContext): string {
  const labels = rules.labels?.get(node);
  const selector = excludingSelector(vip.choice, labels)?.name;
  if (rules.labels === undefined)
    return `the labels of Nodes are not known yet, so it does not match ${selector}`;
  return `${labels === undefined ? 'it is not a node, so it' : `its node ${node}`} does not match ${selector}`;
}

/** Says which preferred node selector of the VIP the host matches, or that it matches none. Undefined if the VIP prefers no nodes. */
export function preferenceText(
  { node = '' }: TextContext['host'],
  { choice }: Pick<VipConstraints, 'choice'>,
  { labels }: Pick<NodeRules, 'labels'>,
): string | undefined {
  const [first] = choice?.preferred ?? [];
  if (first === undefined) return undefined;
  const matched = choice?.preferred[preferenceRank(choice, labels?.get(node))];
  return matched === undefined ? `it does not match ${first.name}` : `it is preferred by ${matched.name}`;
}
