/** Builds, reads and compares `NodeRules`. Nothing here lists the traits, so a new one cannot be dropped on its way to placement. Pure. */

import { type Comparison, isEqual, isSame, isSameMap } from '../lib/comparison.ts';
import type { NodeRules, NodeTraits } from './types.ts';

/** The names of the Nodes that have each trait. The unhealthy Nodes are those with a fault. */
export type NodesByTrait = Readonly<Record<Exclude<keyof NodeTraits, 'isUnhealthy'>, Iterable<string>>>;

export const NO_NODE_RULES: NodeRules = nodeRulesOf({});
const NO_TRAITS: NodeTraits = {};

export function nodeRulesOf({
  faults = new Map(),
  labels,
  ...nodesByTrait
}: Partial<NodesByTrait & Omit<NodeRules, 'traits'>>): NodeRules {
  const traits = new Map<string, NodeTraits>();
  for (const [trait, nodes] of Object.entries({ ...nodesByTrait, isUnhealthy: faults.keys() }))
    for (const node of nodes) traits.set(node, { ...traits.get(node), [trait]: true });
  return { traits, faults, labels };
}

export function traitsOf({ traits }: NodeRules, node: string): NodeTraits {
  return traits.get(node) ?? NO_TRAITS;
}

export function nodesWith(trait: keyof NodeTraits, { traits }: NodeRules): ReadonlySet<string> {
  return new Set(traits.keys().filter((node) => traits.get(node)?.[trait]));
}

export function isSameTraits(left: NodeTraits, right: NodeTraits): boolean {
  if (left === right) return true;
  const names = Object.keys({ ...left, ...right }) as (keyof NodeTraits)[];
  return names.every((name) => left[name] === right[name]);
}

const APART_FROM_LABELS: Comparison<Omit<NodeRules, 'labels'>> = {
  traits: (left, right) => isSameMap(left, right, isSameTraits),
  faults: (left, right) => isSameMap(left, right, isSame),
};

/** Labels change more often and concern fewer VIPs, so callers compare them separately, by identity. */
export function isSameApartFromLabels(left: NodeRules, right: NodeRules): boolean {
  return isEqual(left, right, APART_FROM_LABELS);
}
