import { assert } from './assert.ts';
import { fail, ok, type Result } from './result.ts';

export type Labels = Readonly<Record<string, string>>;

export type LabelsByName = ReadonlyMap<string, Labels>;

/** All requirements must fit. */
export type LabelSelector = readonly Requirement[];

type Requirement = {
  readonly key: string;
  /** The values that fit; undefined: any. */
  readonly values: readonly string[] | undefined;
  /** False: labels fit that are absent or have another value. */
  readonly isWanted: boolean;
};

/** Names as in apimachinery's validation.IsQualifiedName() and IsValidLabelValue(). */
const KEY =
  /^(?:(?=.{1,253}\/)[a-z0-9](?:[-.a-z0-9]*[a-z0-9])?\/)?(?=[^/]{1,63}$)[A-Za-z0-9](?:[-_.A-Za-z0-9]*[A-Za-z0-9])?$/;
const VALUE = /^(?:(?=.{1,63}$)[A-Za-z0-9](?:[-_.A-Za-z0-9]*[A-Za-z0-9])?)?$/;

/** The most entries in a list of selectors that ranks nodes. */
export const MOST_PREFERENCES = 16;

const EXPECTED = 'expected labels as for "kubectl get -l", such as "app=web" or "tier in (front,edge),!test"';

/**
 * Reads a selector as `kubectl get -l` takes it: `key`, `!key`, `key=value`, `key!=value`, `key in (a,b)` and
 * `key notin (a,b)`, separated by commas. The failure says what was expected.
 */
export function parseLabelSelector(text: string): Result<LabelSelector, string> {
  const requirements: Requirement[] = [];
  for (const part of requirementTexts(text)) {
    const requirement = parseRequirement(part.trim());
    if (requirement === undefined) return fail(EXPECTED);
    requirements.push(requirement);
  }
  return ok(requirements);
}

/** Splits at the commas outside parentheses, in linear time. */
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

/** For a text of the configuration, which the schema has checked. */
export function checkedSelector(text: string): LabelSelector {
  const selector = parseLabelSelector(text);
  assert(selector.ok, 'the schema checked all selectors');
  return selector.value;
}

function parseRequirement(text: string): Requirement | undefined {
  const [, not, lone] = /^(!?)\s*([^\s=!(]+)$/.exec(text) ?? [];
  if (lone !== undefined) return checked({ key: lone, values: undefined, isWanted: not === '' });
  const [, name, equals, value = ''] = /^([^\s=!(]+)\s*(==?|!=)\s*(\S*)$/.exec(text) ?? [];
  if (name !== undefined) return checked({ key: name, values: [value], isWanted: equals !== '!=' });
  const [, key, set, list = ''] = /^([^\s=!(]+)\s+(in|notin)\s*\(([^()]*)\)$/.exec(text) ?? [];
  if (key === undefined) return undefined;
  return checked({ key, values: list.split(',').map((each) => each.trim()), isWanted: set === 'in' });
}

function checked(requirement: Requirement): Requirement | undefined {
  const { key, values = [] } = requirement;
  return KEY.test(key) && values.every((value) => VALUE.test(value)) ? requirement : undefined;
}

export function selects(selector: LabelSelector, labels: Labels): boolean {
  return selector.every(({ key, values, isWanted }) => {
    const value = Object.hasOwn(labels, key) ? labels[key] : undefined;
    const fits = value !== undefined && (values === undefined || values.includes(value));
    return fits === isWanted;
  });
}

/**
 * The selector that a refused text probably means: `app in web`, `app: web`, `app=web tier=front`. Undefined when there is no
 * guess. A guess fits no more labels than the text names.
 */
export function meantSelector(text: string): string | undefined {
  const meant = text
    .replaceAll(/["']/g, '')
    .replaceAll(/\bnot\s+in\b/gi, 'notin')
    .replaceAll(/\s*(==?|!=|:)\s*/g, (_, operator: string) => (operator === '!=' ? operator : '='))
    .replaceAll(SET, (_, operator: string, values: string) => {
      return ` ${operator.toLowerCase()} (${values
        .trim()
        .split(/[\s,;]+/)
        .join(',')})`;
    })
    .replaceAll(/\s*(?:[,;]|&&|\band\b)\s*/gi, ',')
    // White space between two requirements.
    .replaceAll(/(?<!\b(?:in|notin))\s+(?!(?:in|notin) \()/g, ',');
  const isUnclear = /(?:^|,)(?:in|notin|or)(?:,|$)/.test(meant);
  return meant !== text && !isUnclear && parseLabelSelector(meant).ok ? meant : undefined;
}

/** `in` or `notin` with its values, in any brackets or none. The key of the next requirement is no value. */
const SET = /\s+(in|notin)\s*[[({]?((?:[\s,;]*[-\w.]+(?![-\w./]|[=!]|\s+(?:not)?in\b))+)\s*[\])}]?/gi;

/** Selectors of which one has to match, for messages: `"rack=7" or "rack=8"`. */
export function anyOfText(selectors: readonly string[]): string {
  return selectors.map((text) => `"${text}"`).join(' or ');
}
