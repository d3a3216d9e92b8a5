import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fairOrder } from '../../../src/lib/fair-order.ts';

const groupOf = (item: string) => item.charAt(0);

test('fairOrder() lets groups take turns, and keeps the order within each', () => {
  assert.deepEqual(fairOrder(['a1', 'a2', 'a3', 'b1', 'c1', 'b2'], groupOf), [
    'a1',
    'b1',
    'c1',
    'a2',
    'b2',
    'a3',
  ]);
});

test('fairOrder() puts an expensive item after cheap ones of other groups', () => {
  const costOf = (item: string) => Number(item.slice(1));
  assert.deepEqual(fairOrder(['a5', 'a1', 'b2', 'b2', 'b3'], groupOf, costOf), [
    'b2',
    'b2',
    'a5',
    'a1',
    'b3',
  ]);
});
