import assert from 'node:assert/strict';
import { test } from 'node:test';
import { busyFunctions } from '../../support/turns/busy-functions.ts';

const FILE = new URL('../../../src/lib/text/suggest.ts', import.meta.url).href;

function node(id: number, functionName: string, url: string, children: number[] = []) {
  return { id, children, callFrame: { functionName, url, scriptId: '1', lineNumber: id, columnNumber: 0 } };
}

test('busyFunctions() names the functions of lbd that ran for most of a turn, the outermost first', () => {
  const nodes = [
    node(1, '(root)', '', [2, 5]),
    node(2, 'suggest', FILE, [3, 4]),
    node(3, 'editDistance', FILE),
    node(4, 'brief', FILE),
    node(5, '(garbage collector)', ''),
  ];
  const samples = [4, 4, 4, 4, 3, 3, 4, 5];
  const profile = { nodes, samples, timeDeltas: samples.map(() => 1_000), startTime: 0, endTime: 8_000 };
  assert.deepEqual(busyFunctions(profile, 5_000, 8_000), {
    functions: ['suggest (src/lib/text/suggest.ts:3)', 'editDistance (src/lib/text/suggest.ts:4)'],
    samples: 3,
    collectorShare: 0.25,
  });
});
