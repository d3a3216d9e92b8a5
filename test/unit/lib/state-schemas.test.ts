import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as z from 'zod/mini';
import { ipSchema, lenientField, orUndefined, validItems } from '../../../src/lib/state-schemas.ts';

test('validItems() leaves out invalid items, and all items beyond the limit', () => {
  const stored = ['192.0.2.1', 'no address', null, '2001:DB8::1', '192.0.2.2'];
  assert.deepEqual(validItems(ipSchema, 4, stored), ['192.0.2.1', '2001:db8::1']);
});

test('validItems() returns no items for a value that is not a list', () => {
  for (const stored of [undefined, null, '192.0.2.1', {}])
    assert.deepEqual(validItems(ipSchema, 4, stored), []);
});

test('orUndefined() and lenient() give an absent member a value, and only lenient() accepts a wrong one', () => {
  const entry = z.object({
    count: orUndefined(z.number()),
    isSet: lenientField((stored) => stored === true),
  });
  assert.deepEqual(validItems(entry, 3, [{}, { count: 'one' }, { count: 1, isSet: 'yes' }]), [
    { count: undefined, isSet: false },
    { count: 1, isSet: false },
  ]);
});
