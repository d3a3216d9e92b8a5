import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { packagedPages } from '../../../scripts/debian/documentation.ts';
import { ROOT, textOf } from './pages.ts';

/** The paths that match the pattern in a folder, and to which the folder's index has no link. */
function unlisted(folder: string, pattern: string): readonly string[] {
  const paths = globSync(pattern, { cwd: join(ROOT, folder) });
  assert.ok(paths.length > 0, pattern);
  const index = textOf(`${folder}/README.md`);
  return paths.filter((path) => path !== 'README.md' && !index.includes(`](${path}`));
}

for (const folder of ['docs', 'docs/reference'])
  test(`${folder}/README.md lists each page of its folder`, () => {
    assert.deepEqual(unlisted(folder, '*.md'), []);
  });

test('the index of the manual lists each other index and each example', () => {
  assert.deepEqual(unlisted('docs', '*/README.md'), []);
  assert.deepEqual(unlisted('docs', '../packaging/examples/*/'), []);
});

test('the package has both the README and the index of the manual, and the first links to the second', () => {
  const pages = packagedPages(ROOT);
  assert.equal(new Set(pages.map(({ path }) => path)).size, pages.length, 'two pages have one path');
  assert.match(String(pages.find(({ path }) => path === 'README.md')?.content), /\]\(index\.md\)/);
});
