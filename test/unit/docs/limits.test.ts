import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PAGES, proseOf } from './pages.ts';

const README_MAX_LINES = 100;
const PAGE_MAX_LINES = 200;
const VERSION_MAX_LINES = 35;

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
