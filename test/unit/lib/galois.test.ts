import assert from 'node:assert/strict';
import { test } from 'node:test';
import { divide, multiply } from '../../../src/lib/galois.ts';
import { fc } from '../fast-check.ts';

const number = fc.nat(0xffff);

test('divide() undoes multiply()', async () => {
  await fc.assert(
    fc.property(number, fc.integer({ min: 1, max: 0xffff }), (one, other) => {
      assert.equal(divide(multiply(one, other), other), one);
    }),
  );
});

test('multiply() is commutative, and distributive over the exclusive or', async () => {
  await fc.assert(
    fc.property(number, number, number, (one, other, third) => {
      assert.equal(multiply(one, other), multiply(other, one));
      assert.equal(multiply(one, other ^ third), multiply(one, other) ^ multiply(one, third));
    }),
  );
});
