import assert from 'node:assert/strict';
import { test } from 'node:test';
import { mapInSteps, runAllSteps } from '../../../src/lib/steps.ts';

test('mapInSteps() yields every few hundred items, and never for fewer', () => {
  const numbers = (length: number) => Array.from({ length }, (_, index) => index);
  const pauses = (length: number) => [...mapInSteps(numbers(length), String)].length;
  assert.deepEqual([0, 499, 1_200].map(pauses), [0, 0, 2]);
  const doubled = runAllSteps(mapInSteps(numbers(1_200), (item, index) => item + index));
  assert.deepEqual(
    doubled,
    numbers(1_200).map((item) => 2 * item),
  );
});
