import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { test } from 'node:test';
import { MANUAL_VERSION } from '../../artifacts/support/manual.ts';
import { shownStatus } from '../../support/quick-start.ts';
import { ROOT, USER_PAGES } from './pages.ts';

test("the README's sample output has the version of package.json", () => {
  assert.equal(/^ +lbd +(\S+)/m.exec(shownStatus())?.[1], MANUAL_VERSION);
});

test('each image is on a user page', () => {
  const all = USER_PAGES.map(({ text }) => text).join('\n');
  assert.deepEqual(
    globSync('images/*', { cwd: `${ROOT}/docs` }).filter((image) => !all.includes(`${image})`)),
    [],
  );
});
