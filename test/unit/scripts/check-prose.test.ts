import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkPage, checkUserPages } from '../../../scripts/prose/check-pages.ts';
import {
  avoidedInPage,
  avoidedInSource,
  avoidedInTestNames,
} from '../../../scripts/prose/check-vocabulary.ts';

test('the vocabulary allows ordinary words', () => {
  const text = 'After a takeover, nobody is told the local address of the processor or the name server.';
  assert.deepEqual(avoidedInPage({ path: 'a', text }), []);
  assert.deepEqual(
    avoidedInSource({ path: 'a', text: `// ${text}\nconst RATE_LIMIT = register(facts, verdict);` }),
    [],
  );
});

test('the vocabulary finds a private term in pages, comments, messages, identifiers and test names', () => {
  const finding = (place: string) => `${place}: "heir": write "standby"`;
  assert.deepEqual(avoidedInPage({ path: 'a', text: 'The field `heir`.\nThe heir.' }), [finding('a:2')]);
  const text = "// The heir.\nconst heirName = status.heir ?? 'no heir';";
  assert.deepEqual(avoidedInSource({ path: 'a', text }), ['a:1', 'a:2', 'a: heirName'].map(finding));
  assert.deepEqual(avoidedInTestNames({ path: 'a', text: ['test', "('an heir')"].join('') }), [
    finding('a:1'),
  ]);
});

test('the word budget covers all user pages together', () => {
  const half = { path: 'a', text: 'word '.repeat(12_500) };
  assert.deepEqual(checkUserPages([half, half]), []);
  assert.match(checkUserPages([half, half, { path: 'b', text: 'more' }]).join(), /25001 words/);
});

test('only reference pages may be long', () => {
  const text = 'line\n'.repeat(201);
  assert.deepEqual(checkPage({ path: 'docs/bgp.md', text }), [
    'docs/bgp.md: expected at most 200 lines, got 201',
  ]);
  assert.deepEqual(checkPage({ path: 'docs/reference/limits.md', text }), []);
});
