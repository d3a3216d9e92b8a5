import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoize } from '../../../src/lib/memoize.ts';

test('remembered() computes each text once, also when the result is undefined', () => {
  const asked: string[] = [];
  const first = memoize(2, (text) => {
    asked.push(text);
    return text[0];
  });
  assert.deepEqual(['web', '', 'web', ''].map(first), ['w', undefined, 'w', undefined]);
  assert.deepEqual(asked, ['web', '']);
});

test('memoize() evicts results that were not used recently', () => {
  const asked: string[] = [];
  const length = memoize(2, (text) => asked.push(text));
  for (const text of ['a', 'b', 'c', 'a', 'd', 'e', 'b']) length(text);
  assert.deepEqual(asked, ['a', 'b', 'c', 'd', 'e', 'b']);
});
