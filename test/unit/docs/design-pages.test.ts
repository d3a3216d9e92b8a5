/** The design pages leave rules and timers to the code, and name the file instead. A renamed file must not leave such a name behind. */

import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { test } from 'node:test';
import { PAGES, proseOf, ROOT } from './pages.ts';

/** A source file in backticks, or a folder with at least two levels and a final slash. */
const SOURCE_NAME = /(?<=`)(?:[\w-]+\/)*(?:[\w-][\w.-]*\.(?:ts|c|h)|[\w-]+\/[\w-]+\/)(?=`)/g;

const SOURCES = globSync('{src,native,scripts,test}/**', { cwd: ROOT }).map((path) => `/${path}`);

/** A page may omit leading folders, such as those of a file that it has just named. */
function exists(name: string): boolean {
  const ending = `/${name.replace(/\/$/, '')}`;
  return SOURCES.some((path) => path.endsWith(ending));
}

test('every source file that a design page names exists', () => {
  const named = PAGES.filter(({ path }) => path.startsWith('docs/design/')).flatMap(({ path, text }) =>
    (proseOf(text).match(SOURCE_NAME) ?? []).map((name) => ({ path, name })),
  );
  assert.ok(named.length > 0, 'expected the design pages to name source files');
  assert.deepEqual(
    named.filter(({ name }) => !exists(name)),
    [],
  );
});
