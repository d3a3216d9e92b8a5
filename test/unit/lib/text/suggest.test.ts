import assert from 'node:assert/strict';
import { test } from 'node:test';
import { closestMatch } from '../../../../src/lib/text/suggest.ts';

const KEYS = ['name', 'addresses', 'auto_assign'];

test('nearest() finds the key behind a misspelling', () => {
  const cases: readonly (readonly [string, string])[] = [
    ['nmae', 'name'],
    ['nam', 'name'],
    ['adresses', 'addresses'],
    ['address', 'addresses'],
    ['autoAssign', 'auto_assign'],
    ['auto-assign', 'auto_assign'],
    ['AUTO_ASIGN', 'auto_assign'],
  ];
  for (const [written, meant] of cases) assert.equal(closestMatch(written, KEYS), meant, written);
});

test('nearest() suggests nothing when no key is similar, for an empty key and for a very long one', () => {
  for (const written of ['protocol', '', 'x', 'n'.repeat(10_000)])
    assert.equal(closestMatch(written, KEYS), undefined);
  assert.equal(closestMatch('name', []), undefined);
});
