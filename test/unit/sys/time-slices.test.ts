import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { inOwnLoopTurn, runInSlices } from '../../../src/sys/time-slices.ts';
import { stopClocks } from '../stop-clocks.ts';

test('runInSlices() does short work in the next event loop turn, and yields between slices of long work', async (t) => {
  const clock = stopClocks(t, 'cpu', 'performance');
  const done: number[] = [];
  function* work(stepMs: number): Generator<void> {
    for (let step = 0; step < 4; step++) {
      clock.advance(stepMs);
      done.push(step);
      yield;
    }
  }
  runInSlices(work(0));
  assert.deepEqual(done, []);
  await turn();
  assert.deepEqual(done.splice(0), [0, 1, 2, 3]);
  runInSlices(work(11));
  const seen: number[] = [];
  while (done.length < 4) {
    await turn();
    seen.push(done.length);
  }
  assert.deepEqual(seen, [1, 2, 3, 4]);
});

test("runInSlices() resolves with the work's result, and rejects if a later slice throws", async (t) => {
  const clock = stopClocks(t, 'cpu', 'performance');
  function* work(end: () => number): Generator<void, number> {
    clock.advance(11);
    yield;
    return end();
  }
  assert.equal(await runInSlices(work(() => 3)), 3);
  const fail = () => {
    throw new Error('no');
  };
  await assert.rejects(runInSlices(work(fail)), /^Error: no$/);
});

test('inOwnLoopTurn() runs one job per event loop turn, in order', async (t) => {
  stopClocks(t, 'cpu', 'performance');
  const done: string[] = [];
  inOwnLoopTurn(() => {
    done.push('first');
    inOwnLoopTurn(() => done.push('third'));
  });
  inOwnLoopTurn(() => done.push('second'));
  const seen: string[] = [];
  while (done.length < 3) {
    await turn();
    seen.push(done.join());
  }
  assert.deepEqual(seen, ['first', 'first,second', 'first,second,third']);
});

test('inOwnLoopTurn() skips one busy event loop turn, but not a second', async (t) => {
  const clock = stopClocks(t, 'cpu', 'performance');
  const fillTurn = () => clock.advance(25);
  let isDone = false;
  inOwnLoopTurn(() => {
    isDone = true;
  });
  fillTurn();
  await turn();
  assert.equal(isDone, false);
  fillTurn();
  await turn();
  assert.equal(isDone, true);
});
