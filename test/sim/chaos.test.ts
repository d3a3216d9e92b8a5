import assert from 'node:assert/strict';
import { test } from 'node:test';
import { chaos } from './support/chaos.ts';
import { forSeeds, seeds } from './support/scenario.ts';

/** Random faults at random times. `make soak` runs the same with other seeds. */

test('random faults break no safety rule, and each address has one owner at the end', () => {
  forSeeds(seeds(300, 7), (seed) => {
    chaos(seed);
  });
});

test('the same holds with label selectors, labels that lag, and hosts without the API server', () => {
  forSeeds(seeds(300, 7, 1), (seed) => {
    chaos(seed, { hasSelectors: true });
  });
});

for (const hosts of [1, 2])
  test(`the same holds in a cluster of ${hosts}`, () => {
    forSeeds(seeds(1_000, 40, 6), (seed) => {
      chaos(seed, { hosts, hasSelectors: seed % 2 === 0 });
    });
  });

test('the same seed gives the same trace of all events', () => {
  const [first, again, other] = [chaos(12), chaos(12), chaos(13)];
  assert.equal(again.trace, first.trace);
  assert.deepEqual(again.log, first.log);
  assert.notEqual(other.trace, first.trace);
});
