import { parseLabelSelector } from '../../lib/label-selector.ts';
import type { Fields } from './leftovers.ts';
import {
  EVERYTHING,
  MAX_SELECTORS,
  NOTHING,
  type Requirement,
  type Selection,
  type Selector,
  selectionText,
  union,
} from './selectors.ts';
import type { NodeKeys, Resource } from './types.ts';

/**
 * Reads label selectors. One that is invalid or has an unknown field is reported, and stands for `unreadable`: by default
 * nothing, because to skip a requirement would select more.
 */

/** The selector in `fields[key]`. Without one, everything. */
export function selectorIn(fields: Fields, key: string, unreadable = NOTHING): Selection {
  return selectorOf(fields.table(key), unreadable);
}

/** The list of selectors in `fields[key]`. Without any, everything. */
export function selectorsIn(fields: Fields, key: string, unreadable = NOTHING): Selection {
  const tables = fields.tables(key);
  if (tables.length === 0) return fields.has(key) ? unreadable : EVERYTHING;
  const selections = tables.map((table) => selectorOf(table, unreadable));
  if (tables.length <= MAX_SELECTORS) return union(...selections);
  fields.doubt(key, `expected at most ${MAX_SELECTORS} selectors, got ${tables.length}`);
  return unreadable;
}

/** The labels in `fields[key]`, which all have to match. */
export function labelsIn(fields: Fields, key: string): Selector {
  return Object.entries(fields.labels(key)).flatMap(([name, value]) =>
    checked(fields, key, { key: name, operator: 'In', values: [value] }),
  );
}

function selectorOf(fields: Fields, unreadable: Selection): Selection {
  const selector = [
    ...labelsIn(fields, 'matchLabels'),
    ...fields.tables('matchExpressions').flatMap(expressionOf),
  ];
  return fields.isReadable() ? union([selector]) : unreadable;
}

/** As metav1.LabelSelectorAsSelector() takes it. */
function expressionOf(fields: Fields): Selector {
  const [key = '', operator = ''] = [fields.text('key'), fields.text('operator')];
  const values = fields.texts('values');
  // Cilium's manual selects all Services this way. As a selector, it would replace aggregates with host routes.
  if (operator === 'NotIn' && values.join() === 'never-used-value') return [];
  if (operator === 'In' || operator === 'NotIn') {
    if (values.length > 0) return checked(fields, 'key', { key, operator, values });
    fields.doubt('values', `expected at least one value for ${operator}`);
  } else if (operator === 'Exists' || operator === 'DoesNotExist') {
    if (values.length === 0) return checked(fields, 'key', { key, operator, values });
    fields.doubt('values', `expected no value for ${operator}`);
  } else fields.doubt('operator', 'expected In, NotIn, Exists or DoesNotExist');
  return [];
}

function checked(fields: Fields, field: string, requirement: Requirement): Selector {
  const { key, values } = requirement;
  // Characters of the syntax, as in the value "a,b", would be valid there and mean something else.
  const isPlain = [key, ...values].every((text) => /^[-\w./]*$/.test(text));
  if (isPlain && parseLabelSelector(`${key} in (${values.join(',')})`).ok) return [requirement];
  fields.doubt(field, 'expected a valid label with valid values');
  return [];
}

const HOST_NAME_LABEL = 'kubernetes.io/hostname';
/** lbd's own limit for lists of names (`config/schema/schema-text.ts`). */
export const MAX_NAMES = 100;

/**
 * The keys of a peer or a rule for these nodes. A selection of nothing but host names becomes `hosts`, unless the Nodes show that
 * the label differs from the name.
 */
export function nodeKeys(selection: Selection, nodes: readonly Resource[]): NodeKeys {
  const isNamed = selection.every(
    ([only, ...more]) => only?.key === HOST_NAME_LABEL && only.operator === 'In' && more.length === 0,
  );
  const hosts = isNamed ? [...new Set(selection.flat().flatMap(({ values }) => values))] : [];
  const isSame =
    hosts.length > 0 &&
    hosts.length <= MAX_NAMES &&
    !hosts.includes('') &&
    nodes.every(({ name, labels }) => (labels[HOST_NAME_LABEL] ?? name) === name);
  return isSame ? { hosts } : { node_selector: selectionText(selection) };
}

/** How to undo a `node_selector` that matches no node, given the value that it would have had. */
export function remedyFor(wanted: NodeKeys['node_selector']): string {
  return wanted === undefined ? 'delete "node_selector"' : `set node_selector = ${JSON.stringify(wanted)}`;
}
