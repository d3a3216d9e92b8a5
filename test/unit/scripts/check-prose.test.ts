import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkPage, totalsOf } from '../../../scripts/prose/check-pages.ts';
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

test('a long page is counted, and is no violation', () => {
  const page = { path: 'docs/bgp.md', text: 'two words\n'.repeat(20_000) };
  assert.deepEqual(checkPage(page), []);
  assert.equal(totalsOf([page, page]), '2 pages, 40000 lines, 80000 words');
});

test('only an ADR may have a date', () => {
  const text = 'Measured in May 2026.';
  assert.equal(checkPage({ path: 'docs/bgp.md', text }).length, 1);
  assert.deepEqual(checkPage({ path: 'docs/adr/README.md', text }), []);
});
