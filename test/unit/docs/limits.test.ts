import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PAGES, proseOf, USER_PAGES } from './pages.ts';

const README_MAX_LINES = 100;
const PAGE_MAX_LINES = 200;
const VERSION_MAX_LINES = 35;
const MAX_USER_WORDS = 25_000;
const MAX_CAVEATS = 5;

/** Pages to look things up in, which are as long as what they list. */
const REFERENCE = /^(?:CHANGELOG\.md$|docs\/reference\/)/;

function lines(text: string): number {
  return text.trimEnd().split('\n').length;
}

test('the README and every page but the references are short', () => {
  const tooLong = PAGES.filter(({ path, text }) => {
    const limit = path === 'README.md' ? README_MAX_LINES : PAGE_MAX_LINES;
    return !REFERENCE.test(path) && lines(text) > limit;
  });
  assert.deepEqual(
    tooLong.map(({ path, text }) => `${path}: ${lines(text)} lines`),
    [],
  );
});

test('the user pages stay within their word budget', () => {
  // As `wc -w` counts.
  const words = USER_PAGES.flatMap(({ text }) => text.match(/\S+/g) ?? []).length;
  assert.ok(words <= MAX_USER_WORDS, `${words} words: say a thing once, or move it to docs/reference`);
});

test('a user page lists few limits, so that none is overlooked', () => {
  const crowded = USER_PAGES.filter(({ text }) =>
    text
      .split(/^#+ /m)
      .some(
        (section) => section.startsWith('Limits') && (section.match(/^ *- /gm)?.length ?? 0) > MAX_CAVEATS,
      ),
  );
  assert.deepEqual(
    crowded.map(({ path }) => path),
    [],
    'keep what can cause an outage, and move the rest to docs/reference/limits.md',
  );
});

test('the changelog says what a version does, and its limits, in few lines', () => {
  const [, ...versions] = PAGES.find(({ path }) => path === 'CHANGELOG.md')?.text.split(/^## /m) ?? [];
  assert.ok(versions.length > 0);
  for (const version of versions) assert.ok(lines(version) <= VERSION_MAX_LINES, version);
});

test('the manual describes the present, without dates', () => {
  const months = 'January|February|March|April|May|June|July|August|September|October|November|December';
  const date = new RegExp(String.raw`\b20\d\d-\d\d-\d\d\b|\b(?:${months}) 20\d\d\b`);
  const manual = PAGES.filter(({ path }) => path.startsWith('docs/') && !path.startsWith('docs/adr/'));
  const dated = manual.filter(({ text }) => date.test(proseOf(text)));
  assert.deepEqual(
    dated.map(({ path }) => path),
    [],
  );
});
