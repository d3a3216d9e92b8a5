import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BENCHES } from '../../../bench/benches.ts';
import { PAGES, textOf } from './pages.ts';

test('each benchmark is cited by a page, or has a row in the internals', () => {
  const cited = PAGES.flatMap(({ text }) => [...text.matchAll(/ONLY=([\w-]+)/g)]);
  const table = textOf('docs/reference/benchmarks.md');
  const named = new Set([...cited, ...table.matchAll(/`([\w-]+)`/g)].map(([, name]) => name));
  assert.deepEqual(
    Object.keys(BENCHES).filter((name) => !named.has(name)),
    [],
  );
});
