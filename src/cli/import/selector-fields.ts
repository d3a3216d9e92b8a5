/** Reads label selectors from imported resources. An invalid one is an error. One with an unknown field by default matches nothing, to be safe. */

import { parseLabelSelector } from '../../lib/label-selector.ts';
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
import type { FieldReader } from './warnings.ts';

/** Reads the label selector in `fields[key]`. A missing selector matches everything. */
export function selectorIn(fields: FieldReader, key: string, fallback = NOTHING): Selection {
  return selectorOf(fields.table(key), fallback);
}

/** Reads the list of label selectors in `fields[key]`. An empty list matches everything. */
export function selectorsIn(fields: FieldReader, key: string, fallback = NOTHING): Selection {
  const tables = fields.tables(key);
  if (tables.length === 0) return fields.has(key) ? fallback : EVERYTHING;
  const selections = tables.map((table) => selectorOf(table, fallback));
  if (tables.length <= MAX_SELECTORS) return union(...selections);
  fields.reject(key, `expected at most ${MAX_SELECTORS} selectors, got ${tables.length}`);
  return fallback;
}

/** Reads `fields[key]` as labels that must all match. */
export function labelsIn(fields: FieldReader, key: string): Selector {
  return Object.entries(fields.labels(key)).flatMap(([name, value]) =>
    validateRequirement(fields, key, { key: name, operator: 'In', values: [value] }),
  );
}

function selectorOf(fields: FieldReader, fallback: Selection): Selection {
  const selector = [
    ...labelsIn(fields, 'matchLabels'),
    ...fields.tables('matchExpressions').flatMap(expressionOf),
  ];
  return fields.isFullyParsed() ? union([selector]) : fallback;
}

/** Reads one `matchExpressions` entry by the rules of metav1.LabelSelectorAsSelector(). */
function expressionOf(fields: FieldReader): Selector {
  const [key = '', operator = ''] = [fields.text('key'), fields.text('operator')];
  const values = fields.texts('values');
  // Cilium's manual uses this expression to select all Services. Drop it: in lbd, any selector turns BGP aggregates into host routes.
  if (operator === 'NotIn' && values.join() === 'never-used-value') return [];
  if (operator === 'In' || operator === 'NotIn') {
    if (values.length > 0) return validateRequirement(fields, 'key', { key, operator, values });
    fields.rejectInvalid('values', `expected at least one value for ${operator}`);
  } else if (operator === 'Exists' || operator === 'DoesNotExist') {
    if (values.length === 0) return validateRequirement(fields, 'key', { key, operator, values });
    fields.rejectInvalid('values', `expected no value for ${operator}`);
  } else fields.rejectInvalid('operator', 'expected In, NotIn, Exists or DoesNotExist');
  return [];
}

function validateRequirement(fields: FieldReader, field: string, requirement: Requirement): Selector {
  const { key, values } = requirement;
  // Reject characters of the selector syntax: a value such as "a,b" would parse below, but as two values.
  const isPlain = [key, ...values].every((text) => /^[-\w./]*$/.test(text));
  if (isPlain && parseLabelSelector(`${key} in (${values.join(',')})`).ok) return [requirement];
  fields.rejectInvalid(field, 'expected a valid label with valid values');
  return [];
}

export const HOST_NAME_LABEL = 'kubernetes.io/hostname';
/** lbd's limit for a list of names (`config/schema/schema-text.ts`). */
export const MAX_NAMES = 100;

/** Returns the values of the host name label that node selectors list; undefined if they have any other requirement. */
export function hostNamesIn(selection: Selection): readonly string[] | undefined {
  const isByHostName = selection.every(
    ([only, ...more]) => only?.key === HOST_NAME_LABEL && only.operator === 'In' && more.length === 0,
  );
  return isByHostName ? [...new Set(selection.flat().flatMap(({ values }) => values))] : undefined;
}

/** Converts node selectors to the TOML key `node_selector`. Uses the simpler key `hosts` if the selectors only list Node names. */
export function nodeKeys(selection: Selection, nodes: readonly Resource[]): NodeKeys {
  const hosts = hostNamesIn(selection) ?? [];
  const canUseHosts =
    hosts.length > 0 &&
    hosts.length <= MAX_NAMES &&
    // lbd refuses an IP in `hosts` on a host that has another kind of name.
    hosts.every((host) => host !== '' && !/^\d+\.\d+\./.test(host)) &&
    nodes.every(({ name, labels }) => (labels[HOST_NAME_LABEL] ?? name) === name);
  return canUseHosts ? { hosts } : { node_selector: selectionText(selection) };
}

/** Returns the advice on how to enable a pool or peer that the import disabled with a `node_selector` that matches no node. */
export function remedyFor(value: NodeKeys['node_selector']): string {
  return value === undefined ? 'delete "node_selector"' : `set node_selector = ${JSON.stringify(value)}`;
}
