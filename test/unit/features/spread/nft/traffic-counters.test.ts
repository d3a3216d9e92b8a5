import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TrafficSum } from '../../../../../src/features/spread/nft/traffic-counters.ts';

test('TrafficSum adds up counters of several tables', () => {
  const sum = new TrafficSum();
  sum.record('here', { connections: 3 });
  sum.record('here', { bytes: 100 });
  sum.record('to-a', { bytes: 5 });
  assert.deepEqual(
    [...sum.takeIncreases()],
    [
      ['here', { connections: 3, bytes: 100 }],
      ['to-a', { connections: 0, bytes: 5 }],
    ],
  );
  sum.record('here', { connections: 4 });
  sum.restart();
  sum.record('here', { connections: 2 });
  sum.record('here', { bytes: 10 });
  assert.deepEqual([...sum.takeIncreases()], [['here', { connections: 3, bytes: 10 }]]);
  assert.equal(sum.takeIncreases().size, 0);
});
