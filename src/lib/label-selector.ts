import { assert } from './assert.ts';
import { fail, ok, type Result } from './result.ts';

export type Labels = Readonly<Record<string, string>>;

export type LabelsByName = ReadonlyMap<string, Labels>;

/** A Kubernetes label selector. All of its requirements must match. */
export type LabelSelector = readonly Requirement[];

type Requirement = {
  readonly key: string;
  /** The matching label values; undefined matches any value. */
  readonly values: readonly string[] | undefined;
  /** False negates the requirement: it matches if the label is absent or has another value. */
  readonly shouldMatch: boolean;
};

/** Label syntax, as in apimachinery's validation.IsQualifiedName() and IsValidLabelValue(). */
const LABEL_KEY =
  /^(?:(?=.{1,253}\/)[a-z0-9](?:[-.a-z0-9]*[a-z0-9])?\/)?(?=[^/]{1,63}$)[A-Za-z0-9](?:[-_.A-Za-z0-9]*[A-Za-z0-9])?$/;
const LABEL_VALUE = /^(?:(?=.{1,63}$)[A-Za-z0-9](?:[-_.A-Za-z0-9]*[A-Za-z0-9])?)?$/;

/** The most selectors in a pool's `prefer_nodes` list. */
export const MAX_PREFER_SELECTORS = 16;

/** The longest selector for which lbd looks for a correction, which compares all pairs of requirements. */
const MAX_SUGGESTED_LENGTH = 1_000;

const SYNTAX_ERROR =
  'expected labels as for "kubectl get -l", such as "app=web" or "tier in (front,edge),!test"';

/** Parses the syntax of `kubectl get -l`: `key`, `!key`, `key=value`, `key!=value`, `key in (a,b)` and `key notin (a,b)`. */
export function parseLabelSelector(text: string): Result<LabelSelector, string> {
  const requirements: Requirement[] = [];
  for (const part of requirementTexts(text)) {
    const requirement = parseRequirement(part.trim());
    if (requirement === undefined) return fail(SYNTAX_ERROR);
    requirements.push(requirement);
  }
  return ok(requirements);
}

/** Splits a selector into its requirements, at the commas outside parentheses. Takes linear time. */
function requirementTexts(text: string): readonly string[] {
  const parts: string[] = [];
  let [from, isInSet] = [0, false];
  for (const { 0: mark, index } of text.matchAll(/[(),]/g)) {
    if (mark !== ',') isInSet = mark === '(';
    else if (!isInSet) {
      parts.push(text.slice(from, index));
      from = index + 1;
    }
  }
  return [...parts, text.slice(from)];
}

/** Removes empty requirements, such as the one after a trailing comma. A valid selector stays as it is. */
export function withoutStrayCommas(text: string): string {
  return requirementTexts(text)
    .filter((part) => part.trim() !== '')
    .join(',');
}

/** Parses a selector from the configuration, which the schema has already validated. */
export function parseValidSelector(text: string): LabelSelector {
  const selector = parseLabelSelector(text);
  assert(selector.ok, 'the schema checked all selectors');
  return selector.value;
}

function parseRequirement(text: string): Requirement | undefined {
  const [, negation, bareKey] = /^(!?)\s*([^\s=!(]+)$/.exec(text) ?? [];
  if (bareKey !== undefined)
    return ifValid({ key: bareKey, values: undefined, shouldMatch: negation === '' });
  const [, name, operator, value = ''] = /^([^\s=!(]+)\s*(==?|!=)\s*(\S*)$/.exec(text) ?? [];
  if (name !== undefined) return ifValid({ key: name, values: [value], shouldMatch: operator !== '!=' });
  const [, key, set, list = ''] = /^([^\s=!(]+)\s+(in|notin)\s*\(([^()]*)\)$/.exec(text) ?? [];
  if (key === undefined) return undefined;
  return ifValid({ key, values: list.split(',').map((each) => each.trim()), shouldMatch: set === 'in' });
}

function ifValid(requirement: Requirement): Requirement | undefined {
  const { key, values = [] } = requirement;
  return LABEL_KEY.test(key) && values.every((value) => LABEL_VALUE.test(value)) ? requirement : undefined;
}

export function selects(selector: LabelSelector, labels: Labels): boolean {
  return selector.every(({ key, values, shouldMatch }) => {
    const value = Object.hasOwn(labels, key) ? labels[key] : undefined;
    const matches = value !== undefined && (values === undefined || values.includes(value));
    return matches === shouldMatch;
  });
}

/** Suggests a valid selector for an invalid one such as `app: web`, if it can. Suggests nothing if the meaning is unclear. */
export function suggestSelector(text: string): string | undefined {
  if (text.length > MAX_SUGGESTED_LENGTH) return undefined;
  const suggestion = withoutStrayCommas(text)
    .replaceAll(/["']/g, '')
    .replaceAll(/\bnot\s+in\b/gi, 'notin')
    .replaceAll(/\s*(==?|!=|:)\s*/g, (_, operator: string) => (operator === '!=' ? operator : '='))
    .replaceAll(SET_REQUIREMENT, (_, operator: string, values: string) => {
      return ` ${operator.toLowerCase()} (${values
        .trim()
        .split(/[\s,;]+/)
        .join(',')})`;
    })
    .replaceAll(/\s*(?:[,;]|&&|\band\b)\s*/gi, ',')
    // White space between two requirements becomes a comma.
    .replaceAll(/(?<!\b(?:in|notin))\s+(?!(?:in|notin) \()/g, ',');
  const isAmbiguous = /(?:^|,)(?:in|notin|or)(?:,|$)/.test(suggestion);
  const parsed = parseLabelSelector(suggestion);
  if (suggestion === text || isAmbiguous || !parsed.ok) return undefined;
  const selector = parsed.value;
  // The `b` of `zone=a;b` or `a;b` is more likely a second value or name than a label that must exist.
  if (selector.slice(1).some(isBareWord)) return undefined;
  const required = selector.filter(({ shouldMatch }) => shouldMatch);
  const repeated = required.find(({ key }) => selector.filter((other) => other.key === key).length > 1);
  if (repeated === undefined) return suggestion;
  // `zone=a;zone=b` lists alternatives. Beside other requirements, it is unclear to which alternative those apply.
  const isOneList = selector.every(
    ({ key, values, shouldMatch }) => key === repeated.key && shouldMatch && values !== undefined,
  );
  return isOneList ? asAlternatives(repeated.key, selector) : undefined;
}

function isBareWord({ key, values, shouldMatch }: Requirement): boolean {
  return shouldMatch && values === undefined && !key.includes('/');
}

/** Returns `zone in (a,b)` for requirements that exclude each other, such as `zone=a,zone=b`. Undefined if a value fits all. */
export function asAlternatives(key: string, requirements: LabelSelector): string | undefined {
  const values = [...new Set(requirements.flatMap((each) => each.values ?? []))];
  return values.some((value) => selects(requirements, { [key]: value }))
    ? undefined
    : anyValueOf(key, values);
}

export function anyValueOf(key: string, values: readonly string[]): string {
  return values.length === 1 ? `${key}=${values.join()}` : `${key} in (${values.join()})`;
}

/** Matches a loosely written `in` or `notin` clause, with any brackets or none. Stops before the key of the next requirement. */
const SET_REQUIREMENT =
  /\s+(in|notin)\s*[[({]?((?:[\s,;]*[-\w.]+(?![-\w./]|[=!]|\s+(?:not)?in\b))+)\s*[\])}]?/gi;

/** Formats alternative selectors for messages: `"rack=7" or "rack=8"`. */
export function anyOfText(selectors: readonly string[]): string {
  return selectors.map((text) => `"${text}"`).join(' or ');
}
