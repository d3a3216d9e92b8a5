import type { Labels, LabelsByName } from '../lib/label-selector.ts';

/** Indexes labels by object name. Reuses unchanged objects from `before`, so that callers can compare by identity. */
export function labelsByName(
  objects: Iterable<{ readonly name: string; readonly labels?: Labels }>,
  before: LabelsByName | undefined,
): LabelsByName {
  const after = new Map<string, Labels>();
  for (const { name, labels = {} } of objects) {
    const previous = before?.get(name);
    after.set(name, previous !== undefined && areEqual(previous, labels) ? previous : labels);
  }
  const isSame =
    after.size === before?.size && after.entries().every(([name, labels]) => before.get(name) === labels);
  return isSame ? before : after;
}

function areEqual(left: Labels, right: Labels): boolean {
  const keys = Object.keys(left);
  return keys.length === Object.keys(right).length && keys.every((key) => left[key] === right[key]);
}
