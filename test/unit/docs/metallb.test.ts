import assert from 'node:assert/strict';
import { test } from 'node:test';
import { METALLB } from '../../../src/cli/import/metallb.ts';
import { EXCLUDE_LABEL } from '../../../src/kube/objects.ts';
import { ANNOTATIONS, type Annotation } from '../../../src/lib/annotations.ts';
import { textOf } from './pages.ts';

const ROWS = [...textOf('docs/metallb.md').matchAll(/^\|([^|]*)\|([^|]*)\|/gm)];

/** The second cell of the first row that has this name in its first cell. */
function equivalentOf(name: string): string {
  const row = ROWS.find(([, metalLb]) => metalLb?.includes(`\`${name}\``));
  return row?.[2]?.trim() || assert.fail(`docs/metallb.md has no row for ${name}`);
}

test('the page for MetalLB users has a row for each kind and label that the import knows', () => {
  const types = [...METALLB.types, ...(METALLB.reportedTypes ?? [])];
  for (const type of types) assert.ok(equivalentOf(type.replace(/.*\//, '')));
  assert.ok(equivalentOf(EXCLUDE_LABEL));
});

test("the page for MetalLB users gives lbd's name for each annotation that compat reads", () => {
  const annotations: readonly Annotation<unknown>[] = Object.values(ANNOTATIONS);
  const pairs = annotations.flatMap(
    ({ name, aliases }) => aliases?.metallb?.map((old) => ({ old, name })) ?? [],
  );
  assert.ok(pairs.length > 0);
  for (const { old, name } of pairs) assert.equal(equivalentOf(old), `\`${name}\``);
});
