/** Set operations on Kubernetes label selectors (metav1.LabelSelector): intersection, union, difference and inclusion. */

import type { Labels } from './types.ts';

export type Requirement = {
  readonly key: string;
  readonly operator: 'In' | 'NotIn' | 'Exists' | 'DoesNotExist';
  readonly values: readonly string[];
};

/** A label selector: all of its requirements must hold. An empty selector matches everything. */
export type Selector = readonly Requirement[];

/** A list of label selectors, of which one must match. An empty list matches nothing. */
export type Selection = readonly Selector[];

export const EVERYTHING: Selection = [[]];
export const NOTHING: Selection = [];

/** lbd's limit for a list of selectors (`config/schema/schema-text.ts`). */
export const MAX_SELECTORS = 1_000;

/** A self-contradictory selector that no labels can match. It is needed because lbd does not accept an empty selector list. */
export const MATCHES_NOTHING = 'lbd.io/none,!lbd.io/none';

export function matches(selection: Selection, labels: Labels): boolean {
  return selection.some((selector) =>
    selector.every((each) => allows(each, Object.hasOwn(labels, each.key) ? labels[each.key] : undefined)),
  );
}

/** True if a label value meets the requirement. `value` is undefined if the label is absent. */
function allows({ operator, values }: Requirement, value: string | undefined): boolean {
  const isListed = value !== undefined && setOf(values).has(value);
  if (operator === 'In') return isListed;
  if (operator === 'NotIn') return !isListed;
  return (value !== undefined) === (operator === 'Exists');
}

const valueSetCache = new WeakMap<readonly string[], ReadonlySet<string>>();

/** Returns a requirement's values as a cached Set, because there may be thousands and each is looked up. */
function setOf(values: readonly string[]): ReadonlySet<string> {
  const set = valueSetCache.get(values) ?? new Set(values);
  valueSetCache.set(values, set);
  return set;
}

/** A placeholder for "any label value that no requirement lists". It is not a valid label value, so none can list it. */
const UNLISTED_VALUE = ' ';

/** True if some value of the label `key`, or its absence, meets all of the selector's requirements for that label. */
function isSatisfiable(selector: Selector, key: string): boolean {
  const ofKey = selector.filter((each) => each.key === key);
  const candidates = ofKey.find(({ operator }) => operator === 'In')?.values ?? [undefined, UNLISTED_VALUE];
  return candidates.some((value) => ofKey.every((each) => allows(each, value)));
}

const NEGATIONS = { In: 'NotIn', NotIn: 'In', Exists: 'DoesNotExist', DoesNotExist: 'Exists' } as const;

function negate(requirement: Requirement): Requirement {
  return { ...requirement, operator: NEGATIONS[requirement.operator] };
}

/** True if every label set that matches the selector also meets the requirement. */
export function implies(selector: Selector, requirement: Requirement): boolean {
  return !isSatisfiable([...selector, negate(requirement)], requirement.key);
}

/** True if `outer` matches everything that `inner` matches. Compares selectors in pairs, so it may return a false negative. */
export function covers(outer: Selection, inner: Selection): boolean {
  if (outer === inner) return true;
  return inner.every((one) => outer.some((other) => other.every((each) => implies(one, each))));
}

/** Returns the union of lists of label selectors, without the selectors that match nothing or are redundant. */
export function union(...selections: readonly Selection[]): Selection {
  let united = NOTHING;
  for (const selection of selections) {
    const added = selection.filter(
      (selector) => selector.every(({ key }) => isSatisfiable(selector, key)) && !covers(united, [selector]),
    );
    united = [...united.filter((other) => !covers(added, [other])), ...added];
  }
  return united;
}

/** Returns the selectors for what both lists match. Undefined if that could need more than `MAX_SELECTORS`. */
export function intersection(left: Selection, right: Selection): Selection | undefined {
  if (covers(right, left)) return left;
  if (covers(left, right)) return right;
  if (left.length * right.length > MAX_SELECTORS) return undefined;
  return union(
    ...left.flatMap((one) =>
      right.map((other) => {
        const added = other.filter((each) => !implies(one, each));
        return [[...one.filter((each) => !implies(added, each)), ...added]];
      }),
    ),
  );
}

/** Returns what `left` matches and `right` does not, or nothing if that needs too many selectors. */
export function difference(left: Selection, right: Selection): Selection {
  return right.reduce<Selection>((rest, selector) => {
    if (intersection(rest, [selector])?.length === 0) return rest;
    const negated = selector.map((each) => [negate(each)]);
    return intersection(rest, negated) ?? NOTHING;
  }, left);
}

/** Formats a selector in the syntax of `kubectl get -l`. */
export function selectorText(selector: Selector): string {
  return selector
    .map(({ key, operator, values }) => {
      if (operator === 'Exists') return key;
      if (operator === 'DoesNotExist') return `!${key}`;
      if (operator === 'In' && values.length === 1) return `${key}=${values[0]}`;
      return `${key} ${operator.toLowerCase()} (${values.join(',')})`;
    })
    .join(',');
}

/** Formats label selectors as the TOML value of a key such as `node_selector`. Returns undefined if they match everything. */
export function selectionText(selection: Selection): string | readonly string[] | undefined {
  if (covers(selection, EVERYTHING)) return undefined;
  const texts = [...new Set(selection.map(selectorText))];
  return texts.length > 1 ? texts : (texts[0] ?? MATCHES_NOTHING);
}
