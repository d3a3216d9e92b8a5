import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInThisContext } from 'node:vm';
import { burstEndDetector, collectGarbage } from '../../../src/sys/collect-garbage.ts';

const HELD_MB = 24;

/** Creates objects of about that total size. They are garbage unless the caller keeps them. */
function objects(mb: number): readonly object[] {
  return Array.from({ length: mb * 1e4 }, (_, index) => ({ index, rest: [index, index, index, index] }));
}

function heapMb(): number {
  return process.memoryUsage().heapUsed / 1e6;
}

test('collectGarbage() drops the bytecode of functions that ran once, and they still work', () => {
  const body = `return [${Array.from({ length: 200 }, (_, index) => `n + ${index}`)}].length`;
  const functions = runInThisContext(`[${Array(5_000).fill(`(n) => { ${body} }`)}]`) as ((
    n: number,
  ) => number)[];
  collectGarbage();
  const before = heapMb();
  for (const each of functions) each(1);
  collectGarbage();
  assert.ok(heapMb() < before + 3, `${before} MB before, ${heapMb()} MB after`);
  assert.equal(functions[0]?.(1), 200);
});

test('collectGarbage() frees unreferenced objects, unless the heap is so large that the pause would be too long', () => {
  const before = heapMb();
  let held = objects(HELD_MB);
  const full = heapMb();
  assert.ok(full - before > HELD_MB / 2, `${full - before} MB`);
  held = [];
  collectGarbage();
  assert.ok(heapMb() < full - HELD_MB / 2, `${full} MB before, ${heapMb()} MB after`);
  held = objects(80);
  let dropped = objects(HELD_MB);
  const large = heapMb();
  assert.ok(large > 50 && dropped.length > 0);
  dropped = [];
  collectGarbage();
  assert.ok(heapMb() >= large - 1, 'it collected nothing');
  assert.ok(held.length > 0);
});

test('burstEndDetector() returns true once after a burst of work', () => {
  const isOver = burstEndDetector(1_000);
  const looks = [1_010, 2_000, 4_000, 4_010, 4_020, 5_000, 5_010].map(isOver);
  assert.deepEqual(looks, [false, false, false, true, false, false, true]);
});
