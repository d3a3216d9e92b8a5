/** Finds the likely cause why a valid selector matches nothing. */

import {
  anyValueOf,
  asAlternatives,
  type LabelSelector,
  type LabelsByName,
  selects,
} from './label-selector.ts';

const HOSTNAME_LABEL = 'kubernetes.io/hostname';

/** Describes the first common mistake in the selectors, and how to fix it. Undefined if they have none. */
export function selectorMistake(
  selectors: readonly LabelSelector[],
  nodes: LabelsByName,
): string | undefined {
  return selectors
    .values()
    .map((selector) => contradiction(selector) ?? namesInsteadOfLabels(selector, nodes))
    .find((mistake) => mistake !== undefined);
}

/** Says why no labels can ever match the selector, if that is so. The comma in `zone=a,zone=b` was meant as "or". */
export function contradiction(selector: LabelSelector): string | undefined {
  const withValues = selector.filter(({ values, shouldMatch }) => shouldMatch && values !== undefined);
  for (const [key, requirements] of Map.groupBy(withValues, (each) => each.key)) {
    const alternatives = asAlternatives(key, requirements);
    if (alternatives !== undefined)
      return `a comma means "and", but a label has only one value, so write "${alternatives}"`;
  }
  for (const [key, requirements] of Map.groupBy(selector, (each) => each.key))
    if (!canAllHold(key, requirements)) return `its requirements for the label "${key}" exclude each other`;
  return undefined;
}

/** Not a valid label value, so it stands for every value that a selector does not name. */
const OTHER_VALUE = '*';

function canAllHold(key: string, requirements: LabelSelector): boolean {
  const values = new Set([OTHER_VALUE, ...requirements.flatMap((each) => each.values ?? [])]);
  return (
    selects(requirements, {}) || values.values().some((value) => selects(requirements, { [key]: value }))
  );
}

/** Detects `node1` and `name=node1`. A selector sees only a node's labels. */
function namesInsteadOfLabels(selector: LabelSelector, nodes: LabelsByName): string | undefined {
  const names = selector.flatMap((requirement) => {
    const words = requirement.values ?? [requirement.key];
    const isNames = requirement.shouldMatch && words.every((word) => nodes.has(word));
    return isNames && !nodes.values().some((labels) => selects([requirement], labels)) ? words : [];
  });
  if (names.length === 0) return undefined;
  const cause = 'a selector matches the labels of a node, not its name';
  // The label usually has the Node's name, but can differ from it or be missing.
  const hostnames = names.flatMap((name) => nodes.get(name)?.[HOSTNAME_LABEL] ?? []);
  return hostnames.length === names.length
    ? `${cause}, so write "${anyValueOf(HOSTNAME_LABEL, hostnames)}"`
    : cause;
}
