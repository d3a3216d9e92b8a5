import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../src/lib/prng.ts';
import { fc } from '../fast-check.ts';

test('seededRandom() gives the same sequence for the same seed, within [0, 1)', async () => {
  await fc.assert(
    fc.property(fc.integer(), (seed) => {
      const left = seededRandom(seed);
      const right = seededRandom(seed);
      for (let index = 0; index < 100; index++) {
        const value = left();
        assert.equal(value, right());
        assert.ok(value >= 0 && value < 1);
      }
    }),
    { numRuns: 50 },
  );
});

test('seededRandom() gives a fixed sequence, so that recorded seeds stay reproducible', () => {
  const random = seededRandom(1);
  const drawn = [random(), random(), random()].map((value) => Math.round(value * 2 ** 32));
  assert.deepEqual(drawn, [2693262067, 11749833, 2265367787]);
});

test('seededRandom() is spread evenly and differs from seed to seed', () => {
  const buckets = new Array<number>(10).fill(0);
  const random = seededRandom(42);
  for (let index = 0; index < 10_000; index++) {
    const bucket = Math.floor(random() * 10);
    buckets[bucket] = (buckets[bucket] ?? 0) + 1;
  }
  for (const count of buckets) assert.ok(count > 900 && count < 1_100, `${buckets}`);
  const firsts = new Set(Array.from({ length: 1_000 }, (_, seed) => seededRandom(seed)()));
  assert.equal(firsts.size, 1_000);
});
