import assert from 'node:assert/strict';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { test } from 'node:test';
import { PAGES, ROOT } from './pages.ts';

/** Not parts of the daemon that give each other work. */
const BELOW_FEATURES: ReadonlySet<string> = new Set(['cli', 'daemon', 'lib', 'sys']);
const FOR_CONTRIBUTORS = /^(?:CONTRIBUTING\.md$|docs\/(?:architecture\.md$|design\/|adr\/))/;
const PAGE = readFileSync(join(ROOT, 'docs/architecture.md'), 'utf8');

test('the architecture page has each folder of src in its table, and each feature in its diagram', () => {
  const folders = globSync('src/*/', { cwd: ROOT }).map((path) => basename(path));
  assert.ok(folders.length > 5);
  const [, diagram = ''] = PAGE.split('```');
  for (const folder of folders) {
    assert.match(PAGE, new RegExp(`^\\|.*\`src/${folder}/\`.*\\|$`, 'm'));
    if (!BELOW_FEATURES.has(folder)) assert.match(diagram, new RegExp(`\\b${folder}\\b`));
  }
});

test('the folders and files in the source layout of the architecture page exist', () => {
  const rows = [...PAGE.matchAll(/^\| `([^`]+\/)` \|[^|]*\|(.*)$/gm)];
  assert.ok(rows.length > 20);
  const paths = rows.flatMap(([, folder = '', startAt = '']) => [
    folder,
    ...Array.from(startAt.matchAll(/`([^`]+)`/g), ([, file = '']) => join(folder, file)),
  ]);
  const missing = paths.filter(
    (path) => !existsSync(join(ROOT, path)) && !existsSync(join(ROOT, 'src', path)),
  );
  assert.deepEqual(missing, []);
});

test('the source files that the pages for contributors name exist', () => {
  const files = globSync('{src,test,scripts,bench,native,packaging}/**/*.{ts,c,mjs,sh}', { cwd: ROOT });
  const pages = PAGES.filter(({ path }) => FOR_CONTRIBUTORS.test(path));
  assert.ok(pages.length > 5);
  const missing = pages.flatMap(({ path, text }) =>
    Array.from(text.matchAll(/`(\w[\w./-]*\.(?:ts|c|mjs|sh))`/g), ([, name]) => name)
      .filter((name) => !files.some((file) => `/${file}`.endsWith(`/${name}`)))
      .map((name) => `${path}: ${name}`),
  );
  assert.deepEqual(missing, []);
});

test('each of the five steps of a failover names files that exist', () => {
  const source = readFileSync(join(ROOT, 'src/layer2-coordinator/layer2-coordinator.ts'), 'utf8');
  const [, ...steps] = source.slice(0, source.indexOf('*/')).split(/^ \* +\d\. /m);
  assert.equal(steps.length, 5);
  for (const step of steps)
    for (const path of step.match(/[\w/-]+\.ts\b/g) ?? assert.fail(`no file in: ${step}`))
      assert.ok(existsSync(join(ROOT, 'src', path)), path);
});
