import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { test } from 'node:test';
import { MANUAL_VERSION } from '../../package/support/manual.ts';
import { shownStatus } from '../../support/quick-start.ts';
import { ROOT, textOf, USER_PAGES } from './pages.ts';

test("the README's sample output has the version of package.json", () => {
  assert.equal(/^ +lbd +(\S+)/m.exec(shownStatus())?.[1], MANUAL_VERSION);
});

test("the README's index has each user page and each example", () => {
  const [, index = ''] = textOf('README.md').split('\n## Documentation\n');
  const examples = globSync('packaging/examples/*/', { cwd: ROOT }).filter((path) => !path.endsWith('.md'));
  assert.ok(examples.length > 0);
  const targets = [...USER_PAGES.map(({ path }) => path), ...examples.map((folder) => `${folder}/`)];
  assert.deepEqual(
    targets.filter((target) => !index.includes(`](${target}`)),
    ['README.md'],
  );
});

test('each image is on a user page', () => {
  const all = USER_PAGES.map(({ text }) => text).join('\n');
  assert.deepEqual(
    globSync('images/*', { cwd: `${ROOT}/docs` }).filter((image) => !all.includes(`${image})`)),
    [],
  );
});
