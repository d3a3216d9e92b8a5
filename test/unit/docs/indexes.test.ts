import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { packagedPages } from '../../../scripts/debian/documentation.ts';
import { ROOT, textOf } from './pages.ts';

/** The paths that match the pattern in docs/, and to which the index has no link. */
function unlisted(pattern: string): readonly string[] {
  const paths = globSync(pattern, { cwd: join(ROOT, 'docs') });
  assert.ok(paths.length > 0, pattern);
  const index = textOf('docs/README.md');
  return paths.filter((path) => path !== 'README.md' && !index.includes(`](${path}`));
}

test('docs/README.md lists each page of the manual, the reference and the design', () => {
  for (const pattern of ['*.md', 'reference/*.md', 'design/*.md']) assert.deepEqual(unlisted(pattern), []);
});

test('docs/README.md links to the list of ADRs, which is the only other index, and to each example', () => {
  assert.deepEqual(globSync('*/README.md', { cwd: join(ROOT, 'docs') }), ['adr/README.md']);
  assert.deepEqual(unlisted('adr/README.md'), []);
  assert.deepEqual(unlisted('../packaging/examples/*/'), []);
});

test('the package has both the README and the index of the manual, and the first links to the second', () => {
  const pages = packagedPages(ROOT);
  assert.equal(new Set(pages.map(({ path }) => path)).size, pages.length, 'two pages have one path');
  assert.match(String(pages.find(({ path }) => path === 'README.md')?.content), /\]\(index\.md\)/);
});
